//! What the S3 client sends: checksums, parts, retries and requests through a proxy.

use dml_net::transport::s3::{PART_BYTES, S3Failure, S3Settings, put_parts};
use object_store::Attributes;

use super::mock::{Mock, error, object, put, response, settings};

fn settings_for(store: &Mock, more: &[(&str, &str)]) -> S3Settings {
    let keys = [
        ("AWS_ENDPOINT_URL", store.url.as_str()),
        ("AWS_ACCESS_KEY_ID", "key"),
        ("AWS_SECRET_ACCESS_KEY", "secret"),
    ];
    settings(&[more, &keys].concat()).unwrap()
}

#[tokio::test]
async fn writes_carry_a_checksum_unless_it_is_turned_off() {
    let store = Mock::store();
    put(&settings_for(&store, &[])).await.unwrap();
    // The SHA-256 digest of "abc", from FIPS 180-2.
    assert_eq!(store.last().header("x-amz-checksum-sha256"), "ungWv48Bz+pBQUDeXa4iI7ADYaOWF3qctBD/YfIAFa0=");
    put(&settings_for(&store, &[("AWS_REQUEST_CHECKSUM_CALCULATION", "WHEN_REQUIRED")])).await.unwrap();
    assert_eq!(store.last().header("x-amz-checksum-sha256"), "");
}

#[tokio::test]
async fn throttling_gets_more_attempts_than_other_failures() {
    let throttling =
        Mock::start(|request| if request.number < 5 { error(503, "SlowDown") } else { object("") });
    put(&settings_for(&throttling, &[])).await.unwrap();
    assert!(throttling.received().iter().all(|request| request.body == b"abc"));

    let failing = Mock::start(|_| error(500, "InternalError"));
    let failure = put(&settings_for(&failing, &[])).await.unwrap_err();
    assert!(matches!(failure, S3Failure::ServerError(_)) && failure.is_transient(), "{failure}");
    assert_eq!(failing.received().len(), 5);

    let overloaded = Mock::start(|_| error(429, "TooManyRequests"));
    assert_eq!(
        put(&settings_for(&overloaded, &[("AWS_MAX_ATTEMPTS", "2")])).await,
        Err(S3Failure::Throttled)
    );
    assert_eq!(overloaded.received().len(), 2);
}

#[tokio::test]
async fn a_redirect_names_the_region() {
    let in_body = "<Error><Code>AuthorizationHeaderMalformed</Code><Region>eu-north-1</Region></Error>";
    for rejection in [
        response(301, &["x-amz-bucket-region: eu-north-1"], ""),
        response(307, &["x-amz-bucket-region: eu-north-1", "location: http://127.0.0.1:1/"], ""),
        response(400, &["x-amz-bucket-region: eu-north-1"], ""),
        response(400, &[], in_body),
    ] {
        let store = Mock::start(move |_| rejection.clone());
        let failure = put(&settings_for(&store, &[])).await.unwrap_err();
        assert_eq!(failure.to_string(), "the bucket is in the region eu-north-1");
        assert_eq!(failure.hint().unwrap(), "set AWS_REGION=eu-north-1");
        assert_eq!(store.received().len(), 1);
    }
}

#[tokio::test]
async fn a_failed_part_is_retried_and_a_failed_upload_is_aborted() {
    let content = vec![7; PART_BYTES as usize + 1];
    for (status, last_request) in [(503, "POST"), (403, "DELETE")] {
        let store = Mock::start(move |request| match request.number {
            0 => object(
                "<InitiateMultipartUploadResult><UploadId>1</UploadId></InitiateMultipartUploadResult>",
            ),
            1 => error(status, "Injected"),
            _ => object("<CompleteMultipartUploadResult><ETag>1</ETag></CompleteMultipartUploadResult>"),
        });
        let bucket = settings_for(&store, &[]).open("bucket").unwrap();
        let bytes = content.len() as u64;
        let mut accepted = 0;
        let result =
            put_parts(&bucket, &"key".into(), Attributes::new(), &content[..], bytes, |sent| accepted = sent)
                .await;
        assert_eq!((result.is_ok(), accepted == bytes), (status == 503, status == 503), "{result:?}");
        let ends = store
            .received()
            .into_iter()
            .skip(1)
            .map(|request| request.method)
            .filter(|method| method != "PUT");
        assert_eq!(ends.collect::<Vec<_>>(), [last_request]);
    }
}

#[tokio::test]
async fn requests_use_the_proxy_unless_the_host_is_exempt() {
    let store = Mock::store();
    let proxy = Mock::store();
    let with_password = proxy.url.replace("//", "//ann:p%40ss@");
    put(&settings_for(&store, &[("http_proxy", &with_password)])).await.unwrap();
    let forwarded = proxy.last();
    assert_eq!(forwarded.target, format!("{}/bucket/key", store.url));
    assert_eq!(forwarded.header("proxy-authorization"), "Basic YW5uOnBAc3M=");
    assert!(store.received().is_empty());

    for exempt in ["*", "localhost, 127.0.0.0/8"] {
        put(&settings_for(&store, &[("HTTP_PROXY", &with_password), ("NO_PROXY", exempt)])).await.unwrap();
        assert_eq!(
            (store.last().target.as_str(), store.last().header("proxy-authorization")),
            ("/bucket/key", "")
        );
    }
    assert_eq!(proxy.received().len(), 1);

    let dead = settings_for(&store, &[("HTTP_PROXY", "ann:hunter2@127.0.0.1:1"), ("AWS_MAX_ATTEMPTS", "1")]);
    let message = put(&dead).await.unwrap_err().to_string();
    assert!(message.contains("proxy http://127.0.0.1:1") && !message.contains("hunter2"), "{message}");
}

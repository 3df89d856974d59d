//! The sources of AWS credentials, each against a mock on loopback.

use std::{fs, time::Duration};

use dml_net::{
    protocol::format::utc_time,
    transport::s3::{S3Failure, S3Settings},
};
use tempfile::TempDir;

use super::mock::{Mock, Received, error, put, response, settings};

const HOUR: u64 = 3600;

/// A lifetime within the margin in which credentials are refreshed.
const EXPIRING: u64 = 290;

/// A scratch home directory and a store.
struct Setup {
    home: TempDir,
    store: Mock,
}

impl Setup {
    fn new(config: &str, credentials: &str) -> Self {
        let setup = Self { home: tempfile::tempdir().unwrap(), store: Mock::store() };
        fs::create_dir(setup.home.path().join(".aws")).unwrap();
        setup.write(".aws/config", config);
        setup.write(".aws/credentials", credentials);
        setup
    }

    /// Writes a file in the home directory, and returns its path.
    fn write(&self, name: &str, content: &str) -> String {
        let path = self.home.path().join(name);
        fs::write(&path, content).unwrap();
        path.to_str().unwrap().into()
    }

    fn variables<'a>(&'a self, more: &[(&'a str, &'a str)]) -> Vec<(&'a str, &'a str)> {
        let own =
            [("HOME", self.home.path().to_str().unwrap()), ("AWS_ENDPOINT_URL_S3", self.store.url.as_str())];
        [more, &own].concat()
    }

    fn settings(&self, more: &[(&str, &str)]) -> S3Settings {
        settings(&self.variables(more)).unwrap()
    }

    /// Returns the request that the store receives.
    async fn request(&self, settings: &S3Settings) -> Received {
        put(settings).await.unwrap();
        self.store.last()
    }

    async fn key(&self, more: &[(&str, &str)]) -> String {
        self.request(&self.settings(more)).await.key().into()
    }

    /// Sends requests until `is_done`. None may fail.
    async fn send_until(&self, settings: &S3Settings, is_done: impl Fn(&Received) -> bool) {
        let requests = async {
            while !is_done(&self.request(settings).await) {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(120), requests).await.unwrap();
    }
}

/// Returns the RFC 3339 time in `seconds`.
fn expiration(seconds: u64) -> String {
    let time = utc_time((std::time::UNIX_EPOCH.elapsed().unwrap().as_secs() + seconds) * 1000);
    format!("{}T{}Z", &time[..10], &time[11..19])
}

fn role_json(key: &str, seconds: u64) -> Vec<u8> {
    let document = serde_json::json!({
        "AccessKeyId": key, "SecretAccessKey": "hunter2", "Token": format!("token-{key}"), "Expiration": expiration(seconds),
    });
    response(200, &[], document.to_string())
}

/// Starts an STS that issues the keys `sts0`, `sts1` and so on.
fn sts(seconds: u64) -> Mock {
    Mock::start(move |request| {
        let action =
            if request.target.contains("WebIdentity") { "AssumeRoleWithWebIdentity" } else { "AssumeRole" };
        let credentials = format!(
            "<AccessKeyId>sts{0}</AccessKeyId><SecretAccessKey>hunter2</SecretAccessKey>\
             <SessionToken>token-sts{0}</SessionToken><Expiration>{1}</Expiration>",
            request.number,
            expiration(seconds)
        );
        let result = format!("<{action}Result><Credentials>{credentials}</Credentials></{action}Result>");
        response(200, &[], format!("<{action}Response>{result}</{action}Response>"))
    })
}

/// Starts an instance metadata service that requires IMDSv2.
fn metadata_service() -> Mock {
    Mock::start(|request| match (request.method.as_str(), request.target.as_str()) {
        ("PUT", "/latest/api/token") => response(200, &[], "session"),
        _ if request.header("x-aws-ec2-metadata-token") != "session" => response(401, &[], ""),
        (_, "/latest/meta-data/iam/security-credentials/") => response(200, &[], "role"),
        _ => role_json("instance", HOUR),
    })
}

fn instance_variables(service: &Mock) -> [(&str, &str); 3] {
    [
        ("AWS_EC2_METADATA_SERVICE_ENDPOINT", service.url.as_str()),
        ("AWS_EC2_METADATA_DISABLED", "false"),
        ("AWS_METADATA_SERVICE_TIMEOUT", "120"),
    ]
}

#[tokio::test]
async fn sources_are_tried_in_order() {
    let setup = Setup::new("", "[default]\naws_access_key_id = profile\naws_secret_access_key = hunter2");
    let token = setup.write("token", "jwt");
    let sts = sts(HOUR);
    let agent = Mock::start(|_| role_json("container", HOUR));
    let instance = metadata_service();
    let mut variables = instance_variables(&instance).to_vec();
    variables.extend([
        ("AWS_CONTAINER_CREDENTIALS_FULL_URI", agent.url.as_str()),
        ("AWS_ENDPOINT_URL_STS", sts.url.as_str()),
        ("AWS_ROLE_ARN", "arn"),
        ("AWS_WEB_IDENTITY_TOKEN_FILE", token.as_str()),
        ("AWS_ACCESS_KEY_ID", "variable"),
        ("AWS_SECRET_ACCESS_KEY", "hunter2"),
    ]);
    assert_eq!(setup.key(&variables).await, "variable");
    assert_eq!(setup.key(&variables[..7]).await, "sts0");
    assert_eq!(setup.key(&variables[..4]).await, "profile");
    setup.write(".aws/credentials", "");
    assert_eq!(setup.key(&variables[..4]).await, "container");
    assert!(instance.received().is_empty());
    assert_eq!(setup.key(&variables[..3]).await, "instance");
    assert_eq!(setup.key(&[("AWS_SKIP_SIGNATURE", "true")]).await, "");
}

#[test]
fn sts_does_not_inherit_an_unencrypted_remote_endpoint() {
    // Reading the settings sends no request.
    let variables = [
        ("AWS_ENDPOINT_URL", "http://store.invalid:9000"),
        ("AWS_ROLE_ARN", "arn"),
        ("AWS_WEB_IDENTITY_TOKEN_FILE", "token"),
        ("AWS_ENDPOINT_URL_STS", "http://store.invalid:9000"),
    ];
    let read = |count: usize| {
        dml_net::transport::s3::S3Settings::from_variables(|name: &str| {
            variables[..count].iter().find(|(key, _)| *key == name).map(|(_, value)| value.to_string())
        })
    };
    assert!(read(3).unwrap_err().to_string().contains("unencrypted"));
    read(4).unwrap();
}

#[tokio::test]
async fn profiles_supply_keys_regions_and_endpoints() {
    let other = Mock::store();
    let config = format!(
        "# comment\n[default]\nregion = sa-east-1\n\n[profile  prod]  ; comment\r\nregion=eu-west-3 # Paris\r\n\
         s3 =\n  region = ignored\nservices = local\nendpoint_url = http://127.0.0.1:1\n\
         aws_access_key_id = overridden\n[services local]\ns3 =\n  endpoint_url = {}/\n",
        other.url
    );
    let keys =
        "[prod]\naws_access_key_id = prod\naws_secret_access_key = a/b+c=\naws_session_token = session";
    let setup = Setup::new(&config, keys);
    let prod =
        setup.settings(&[("AWS_PROFILE", "prod"), ("AWS_ENDPOINT_URL_S3", ""), ("AWS_ENDPOINT_URL", "")]);
    put(&prod).await.unwrap();
    let request = other.last();
    assert_eq!((request.key(), request.header("x-amz-security-token")), ("prod", "session"));
    assert!(request.header("authorization").contains("/eu-west-3/s3/"), "{request:?}");
    assert_eq!(prod.credential_source(), Some("the profile 'prod'"));
    assert!(!format!("{prod:?}").contains("a/b+c="));

    // Variables win, and can name other files.
    let file =
        setup.write("elsewhere", "[default]\naws_access_key_id = moved\naws_secret_access_key = hunter2");
    assert_eq!(setup.settings(&[("AWS_SHARED_CREDENTIALS_FILE", &file)]).region, "sa-east-1");
    assert_eq!(setup.settings(&[("AWS_PROFILE", "prod"), ("AWS_REGION", "us-west-2\n")]).region, "us-west-2");
    assert_eq!(setup.key(&[("AWS_SHARED_CREDENTIALS_FILE", "~/elsewhere")]).await, "moved");
}

#[tokio::test]
async fn roles_are_assumed_along_a_chain_of_profiles() {
    let config = "[profile outer]\nrole_arn = arn:outer\nsource_profile = inner\nexternal_id = a&b\nduration_seconds = 900\n\
                  [profile inner]\nrole_arn = arn:inner\nsource_profile = inner\nrole_session_name = ann\n\
                  [profile machine]\nrole_arn = arn:machine\ncredential_source = Ec2InstanceMetadata";
    let setup = Setup::new(config, "[inner]\naws_access_key_id = base\naws_secret_access_key = hunter2");
    let sts = sts(HOUR);
    let endpoint = ("AWS_ENDPOINT_URL_STS", sts.url.as_str());
    // As a source, `inner` contributes its keys, and not its role.
    let outer = setup.settings(&[("AWS_PROFILE", "outer"), endpoint]);
    for _ in 0..2 {
        let request = setup.request(&outer).await;
        assert_eq!((request.key(), request.header("x-amz-security-token")), ("sts0", "token-sts0"));
    }
    let form = String::from_utf8(sts.last().body).unwrap();
    assert!(
        form.ends_with("RoleArn=arn%3Aouter&RoleSessionName=dml&ExternalId=a%26b&DurationSeconds=900"),
        "{form}"
    );
    assert_eq!(sts.last().key(), "base");
    assert_eq!(setup.key(&[("AWS_PROFILE", "inner"), endpoint]).await, "sts1");
    assert!(sts.last().body.ends_with(b"RoleSessionName=ann"));

    setup.write(".aws/config", &config.replacen("source_profile = inner", "source_profile = machine", 1));
    let instance = metadata_service();
    let variables = [&instance_variables(&instance)[..], &[("AWS_PROFILE", "outer"), endpoint]].concat();
    assert_eq!(setup.key(&variables).await, "sts3");
    let signers: Vec<String> = sts.received()[2..].iter().map(|request| request.key().into()).collect();
    assert_eq!(signers, ["instance", "sts2"]);
}

#[tokio::test]
async fn a_process_prints_credentials() {
    let setup = Setup::new("", "");
    let output =
        setup.write("the keys", r#"{"Version": 1, "AccessKeyId": "process", "SecretAccessKey": "hunter2"}"#);
    setup.write(".aws/config", &format!("[default]\ncredential_process = cat \"{output}\""));
    assert_eq!(setup.key(&[]).await, "process");
    for (json, expected) in [
        (r#"{"Version": "hunter2"}"#, "expected a JSON object"),
        (r#"{"Version": 2, "AccessKeyId": "a", "SecretAccessKey": "hunter2"}"#, "only 1 is supported"),
        (r#"{"AccessKeyId": "a\nb", "SecretAccessKey": "hunter2"}"#, "invalid character"),
    ] {
        setup.write("the keys", json);
        let message = put(&setup.settings(&[])).await.unwrap_err().to_string();
        assert!(message.contains(expected) && !message.contains("hunter2"), "{message}");
    }
    setup.write(".aws/config", "[default]\ncredential_process = exit 3");
    let message = put(&setup.settings(&[])).await.unwrap_err().to_string();
    assert!(message.contains("credential_process in the profile 'default': the command failed"), "{message}");
}

#[tokio::test]
async fn a_web_identity_is_refreshed_with_the_rotated_token() {
    let setup = Setup::new("", "");
    let token = setup.write("token", "first");
    setup.write(".aws/config", &format!("[default]\nrole_arn = arn\nweb_identity_token_file = {token}"));
    let sts = sts(EXPIRING);
    let settings = setup.settings(&[("AWS_ENDPOINT_URL_STS", &sts.url)]);
    assert_eq!(setup.request(&settings).await.key(), "sts0");
    assert!(sts.last().target.ends_with("WebIdentityToken=first"));
    setup.write("token", "second");
    setup.send_until(&settings, |request| request.key() != "sts0").await;
    assert!(sts.last().target.ends_with("WebIdentityToken=second"));

    let refusing = Mock::start(|_| error(400, "InvalidIdentityToken"));
    let message =
        put(&setup.settings(&[("AWS_ENDPOINT_URL_STS", &refusing.url)])).await.unwrap_err().to_string();
    assert!(message.contains("InvalidIdentityToken") && !message.contains("second"), "{message}");
}

#[tokio::test]
async fn container_roles_are_refreshed_and_outlast_a_failing_agent() {
    let setup = Setup::new("", "");
    let agent = Mock::start(|request| match request.number {
        number @ (0 | 1) => role_json(&format!("pod{number}"), EXPIRING),
        _ => response(403, &[], "gone"),
    });
    let token = setup.write("token", "first\n");
    let url = ("AWS_CONTAINER_CREDENTIALS_FULL_URI", agent.url.as_str());
    let pod = setup.settings(&[url, ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", &token)]);
    assert_eq!(setup.request(&pod).await.header("x-amz-security-token"), "token-pod0");
    assert_eq!(agent.last().header("authorization"), "first");
    setup.write("token", "second");
    setup.send_until(&pod, |_| agent.received().len() > 2).await;
    assert_eq!((setup.store.last().key(), agent.last().header("authorization")), ("pod1", "second"));

    let task = setup.settings(&[url, ("AWS_CONTAINER_AUTHORIZATION_TOKEN", "fixed")]);
    assert!(matches!(put(&task).await, Err(S3Failure::Credentials(why)) if why.contains("403")));
    assert_eq!(agent.last().header("authorization"), "fixed");

    // The ECS agent has a fixed address, so these settings are only read, and never used.
    let ecs = setup.settings(&[("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI", "/v2/credentials/1"), url]);
    assert!(ecs.credential_source().unwrap().ends_with("170.2/v2/credentials/1"));
}

#[tokio::test]
async fn the_instance_role_bypasses_proxies_and_can_be_disabled() {
    let setup = Setup::new("", "");
    let instance = metadata_service();
    let variables = instance_variables(&instance);
    let proxy = Mock::store();
    put(&setup.settings(&[&variables[..], &[("HTTP_PROXY", &proxy.url)]].concat())).await.unwrap();
    assert_eq!((proxy.received().len(), proxy.last().key(), instance.received().len()), (1, "instance", 3));

    let disabled =
        settings(&setup.variables(&[variables[0], ("AWS_EC2_METADATA_DISABLED", "True")])).unwrap_err();
    assert_eq!(disabled.to_string(), "no credentials for the object store");

    let without_role = Mock::start(|_| response(404, &[], ""));
    let failure = put(&setup.settings(&instance_variables(&without_role))).await.unwrap_err();
    assert!(matches!(failure, S3Failure::NoCredentials(_)), "{failure}");
}

#[test]
fn invalid_settings_are_named_without_their_secrets() {
    let config = "[profile a]\nrole_arn = arn\nsource_profile = b\n[profile b]\nrole_arn = arn\nsource_profile = a\n\
                  [profile sso]\nsso_session = x\n[profile alone]\nrole_arn = arn\n\
                  [profile half]\naws_secret_access_key = hunter2";
    let setup = Setup::new(config, "");
    let broken = setup.write("broken", "[default]\n\nhunter2");
    let check = |variables: &[(&str, &str)], expected: &str| {
        let error = format!("{:?}", settings(&setup.variables(variables)).unwrap_err());
        assert!(error.contains(expected) && !error.contains("hunter2"), "{expected}: {error}");
    };
    for (name, value, expected) in [
        ("AWS_PROFILE", "typo", "the profiles are a, alone, b, half, sso"),
        ("AWS_PROFILE", "a", "forms a cycle"),
        ("AWS_PROFILE", "sso", "aws configure export-credentials --profile sso"),
        ("AWS_PROFILE", "alone", "needs exactly one of source_profile"),
        ("AWS_PROFILE", "half", "set aws_access_key_id"),
        ("AWS_ACCESS_KEY_ID", "a", "set AWS_SECRET_ACCESS_KEY"),
        ("AWS_SECRET_ACCESS_KEY", "hunter2\nhunter2", "AWS_SECRET_ACCESS_KEY contains an invalid character"),
        ("AWS_CONFIG_FILE", &broken, "broken, line 3"),
        ("AWS_WEB_IDENTITY_TOKEN_FILE", &broken, "needs AWS_ROLE_ARN"),
        ("AWS_CONTAINER_CREDENTIALS_FULL_URI", "ftp://127.0.0.1:1/", "it must use HTTPS"),
    ] {
        check(&[(name, value)], expected);
    }
    for (name, value, expected) in [
        ("AWS_SESSION_TOKEN", "hunter2 hunter2", "AWS_SESSION_TOKEN contains an invalid character"),
        ("AWS_REGION", "a/b", "not a valid region"),
        ("AWS_ENDPOINT_URL_S3", "127.0.0.1:1", "not a valid endpoint URL"),
        ("AWS_ENDPOINT_URL_S3", "http:///models", "not a valid endpoint URL"),
        ("AWS_ENDPOINT_URL_S3", "http://127.0.0.1:1?x=1", "not a valid endpoint URL"),
        ("AWS_ENDPOINT_URL_S3", "http://a:hunter2@127.0.0.1:1", "a user name or password"),
        ("AWS_CA_BUNDLE", &broken, "holds no valid PEM certificates"),
        ("AWS_MAX_ATTEMPTS", "0", "not a valid positive integer"),
        ("HTTPS_PROXY", "http://a:hunter2 @127.0.0.1:1", "HTTPS_PROXY is not valid"),
    ] {
        check(&[(name, value), ("AWS_ACCESS_KEY_ID", "a"), ("AWS_SECRET_ACCESS_KEY", "hunter2")], expected);
    }
}

//! `dml up`: serves an embedded cluster until the process is signaled to stop.

use std::{sync::Arc, time::Duration};

use dml_net::{
    cluster,
    telemetry::logs::Level,
    transport::{identity::Principal, server::Server},
};
use program::{
    identity::{self, renewal},
    listen::{self, ListenError},
};
use serde_json::json;

use crate::{
    args::UpArgs,
    connect::{self, ConnectOptions},
    console::{Console, counted},
    error::CliError,
};

/// Time allowed for shutting down after standard input has ended.
const STDIN_GRACE: Duration = Duration::from_secs(5);

pub(crate) async fn run(
    console: &Console,
    connection: &ConnectOptions,
    options: UpArgs,
) -> Result<(), CliError> {
    if !connection.is_embedded() {
        return Err(CliError::usage("`up` starts its own cluster and cannot be used with --cluster"));
    }
    let listener = listen::listen(options.listen, connection.identity.is_some(), options.insecure)
        .await
        .map_err(|error| match error {
            ListenError::Unauthenticated(_)
            | ListenError::NoRoutableAddress(_)
            | ListenError::NotInSubnet(_) => CliError::usage(error.to_string()),
            ListenError::Bind(..) => {
                CliError::failed(error.to_string()).hint("choose another address with --listen")
            }
        })?;
    let local_addr = listener.local_addr().map_err(|error| CliError::failed(error.to_string()))?;
    // The address for the certificate and the printed URL. Without a network, fall back to the listen
    // address.
    let address = listen::advertised_address(None, local_addr, &[]).await.unwrap_or(local_addr);
    let mut tls = None;
    let mut served_as = None;
    if let Some(file) = &connection.identity {
        let credentials = identity::read(file)?;
        let identity =
            identity::for_node(&credentials, Principal::worker(), address, options.server.certificate())?;
        tls = Some(identity.accept()?);
        served_as = Some(identity.clone());
        renewal::spawn(identity, file.clone(), credentials.into_key().map(Arc::new), Vec::new(), None);
    }
    let workers = usize::from(options.workers);
    let cores = std::thread::available_parallelism().map_or(1, Into::into);
    let slots = options.slots.map_or((cores / workers).max(1), usize::from);
    let mut resources = options.resources.resources().map_err(CliError::usage)?;
    resources.identity_provider = options.server.identity_provider(tls.is_some()).map_err(CliError::usage)?;
    resources.identity = served_as;
    let data = (!options.in_memory).then(|| connection.data.clone());
    let settings = cluster::Options {
        data: data.clone(),
        dbs: options.dbs.into(),
        workers,
        slots,
        guarded: tls.is_some(),
        logs: Some(connection.logs.clone()),
        ..Default::default()
    };
    let cluster = connect::start(settings, resources, Default::default())?;
    let proxy = options.server.proxy();
    let url = format!("{}://{address}{}", if tls.is_some() { "https" } else { "http" }, proxy.path_prefix);
    connection.logs.keep(Level::Info, "dml", format!("serving {url}"));
    let server = Server { origins: options.server.allow_origin, tls, ..Default::default() };
    let signaled = program::signal::shutdown();
    console.show(
        &json!({ "url": url, "data": data, "dbs": options.dbs, "workers": workers, "slots": slots }),
        || {
            let data = data.as_ref().map_or("memory".into(), |directory| directory.display().to_string());
            format!(
                "serving {url} with {} and {}: open it in a browser; data is stored in {data}; press Ctrl-C to stop\n\n{}",
                counted(options.dbs.into(), "db node"),
                counted(workers as u64, "worker"),
                examples(&url, connection.identity.is_some())
            )
        },
    )?;
    let shutdown = async {
        tokio::select! {
            () = signaled => {}
            () = program::signal::stdin_closed(STDIN_GRACE), if options.exit_with_stdin => {}
        }
        // Stopping the workers ends long polls immediately, so they do not delay the server's shutdown.
        cluster.stop_workers().await;
    };
    let server = server.behind(proxy).on_refusal(cluster.workers()[0].refusal_observer());
    let result = tokio::select! {
        () = server.serve(listener, cluster.workers()[0].router(), shutdown) => Ok(()),
        error = cluster.failed() => Err(CliError::failed(error.to_string())),
    };
    cluster.stop().await;
    result
}

fn examples(url: &str, has_certificates: bool) -> String {
    let (identity_option, curl) = match has_certificates {
        true => ("--identity admin.pem ", "curl --cacert ca.pem -H \"authorization: Bearer $DML_TOKEN\""),
        false => ("", "curl"),
    };
    format!(
        "In another terminal:
  dml --cluster {url} {identity_option}train penguins.csv --target species
or, from any language:
  {curl} '{url}/v1/datasets?name=penguins' -H 'content-type: text/csv' --data-binary @penguins.csv
  {curl} {url}/v1/trainings -H 'content-type: application/json' -d '{{\"dataset\": \"penguins\", \"target\": \"species\"}}'
  {curl} {url}/v1/trainings/penguins-species
  {curl} {url}/v1/models/penguins-species/predict -H 'content-type: text/csv' -H 'accept: text/csv' --data-binary @penguins.csv"
    )
}

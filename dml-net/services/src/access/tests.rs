//! The services check scopes themselves, since the console and the steps of workflows bypass the middleware.

use dml_compute::{Engine, Registry};
use dml_core::{RecordKind, Scope};
use dml_net_client::link::Link;
use dml_net_protocol::view::{Paging, PredictionRequest, StudyRequest, TrainingRequest};
use dml_net_worker::{Options, Resources, WorkerState};

use crate::{Requester, Services, idempotency::IdempotencyKey};

#[tokio::test]
async fn services_refuse_a_lower_scope() {
    let engine = Engine::new(Registry::default()).into();
    let worker = WorkerState::new(Link::new([]), engine, Options::default(), Resources::default());
    let services = Services::new(worker);
    let [reader, writer, admin] = [Scope::Read, Scope::Write, Scope::Admin].map(Requester::anonymous);
    let key = IdempotencyKey::default();
    let refusals = [
        services.delete_record(&reader, RecordKind::Dataset, "a", None).await.err(),
        services.trainings().create(&reader, &key, TrainingRequest::new("a", "y")).await.err(),
        services.trainings().cancel(&reader, "a").await.err(),
        services.studies().create(&reader, &key, StudyRequest::new("a", "y")).await.err(),
        services.studies().cancel(&reader, "a").await.err(),
        services.predictions().create(&reader, &key, PredictionRequest::new("m", "a")).await.err(),
        services.files().delete(&reader, "a", None, &key).await.err(),
        services.registry().purge(&reader, "a", None, &key).await.err(),
        services.deployments().remove(&reader, "a", &key).await.err(),
        services.workflows().cancel(&reader, "a", &key).await.err(),
        services.credentials().tokens(&writer, &Paging::default()).await.err(),
        services.cluster().recover_ledger(&writer, Default::default()).await.err(),
        services.cluster().rebalance(&writer, None, Default::default()).await.err(),
        services.cluster().logs(&writer, None, None).err(),
    ];
    for (index, refusal) in refusals.into_iter().enumerate() {
        assert_eq!(refusal.map(|problem| problem.code).as_deref(), Some("out-of-scope"), "call {index}");
    }
    assert!(services.cluster().logs(&admin, None, None).is_ok());
}

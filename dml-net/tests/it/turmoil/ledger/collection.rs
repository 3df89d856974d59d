//! Tests that content is deleted exactly if no version refers to it.

use std::collections::BTreeSet;

use dml_core::{Digest, Record, ledger::Stamp};
use dml_net::protocol::view::{FileQuery, NameQuery};
use futures_util::stream;

use super::{SECOND, code, read, retry, setup, start_with_file};
use crate::turmoil::hosts::{Machine, client, for_seeds};

/// Returns the IDs of the content records that a node stores.
fn contents(machine: &Machine) -> BTreeSet<Digest> {
    let is_content = |bytes: &[u8]| {
        let body = Record::from_bytes(bytes).expect("stored records are valid").body;
        body.and_then(|body| Stamp::of(&body.into_dataset()?)).is_some()
    };
    machine.user_records().into_iter().filter(|(_, bytes)| is_content(bytes)).map(|(id, _)| id).collect()
}

#[test]
fn unnamed_and_purged_content_is_collected_and_named_content_is_not() {
    for_seeds(1, |seed| {
        let mut setup = setup(3, 1);
        // An epoch must also pass on the wall clock, which is not simulated. This one ends at every check.
        setup.ledger.epoch = SECOND / 1000;
        let mut cluster = start_with_file(seed, setup);
        cluster.put("deleted", "an earlier version");
        cluster.put("purged", "1");
        let named = cluster.run_client("content loses or never gets a name", async {
            let client = client(1);
            client.delete_file("deleted", None).await.expect("the file exists");
            client.purge_file("purged", None).await.expect("the file exists");
            let rejected = client.put_file("first", "rejected", Some(7)).await;
            assert_eq!(code(&rejected), Some("version-conflict"));
            let key = "file:default:abandoned".parse().expect("the key is valid");
            let abandoned = client.restore_content(&key, stream::iter([Ok("abandoned".into())])).await;
            let items = client.backup_items(&NameQuery::default()).await.expect("no fault is active").items;
            let named: BTreeSet<Digest> =
                items.iter().filter_map(|item| Some(item.version.content?.id)).collect();
            assert!(!named.contains(&abandoned.expect("no fault is active").id));
            named
        });
        assert!(named.len() >= 2, "seed {seed}");
        assert!(contents(&cluster.dbs[0]).len() > named.len(), "seed {seed}");
        let only_named = |dbs: &[Machine]| dbs.iter().all(|db| contents(db) == named);
        cluster.run_until("only named content remains", only_named);

        // Named content outlives further epochs, also under another leader and on nodes that have just restarted.
        let index = cluster.await_voters().index;
        (0..3).for_each(|n| cluster.crash(n));
        (0..3).for_each(|n| cluster.bounce(n));
        cluster.await_view(0, "more epochs end", |view| view.index > index + 5);
        assert!(only_named(&cluster.dbs), "seed {seed}");
        assert_eq!(cluster.get("first"), "1", "seed {seed}");
        let get = retry(async || read(&client(1), "deleted", FileQuery::version(Some(1))).await);
        assert_eq!(cluster.run_client("a get", get).1, "an earlier version", "seed {seed}");
    });
}

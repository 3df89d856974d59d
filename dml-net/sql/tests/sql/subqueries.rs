//! The cost and the results of correlated subqueries.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::Relaxed},
};

use arrow_array::{ArrayRef, Int64Array, RecordBatch};

use crate::{Table, run_until, values};

fn tables(owners: i64) -> [Table; 2] {
    let column = |rows: i64, modulus: i64| -> ArrayRef {
        Arc::new(Int64Array::from_iter_values((0..rows).map(|row| row * 7 % modulus)))
    };
    let a = [("id", column(owners, owners))];
    let b = [
        ("owner", column(8 * owners, owners)),
        ("v", column(8 * owners, 89)),
        ("kind", column(8 * owners, 3)),
    ];
    [("a", RecordBatch::try_from_iter(a).unwrap()), ("b", RecordBatch::try_from_iter(b).unwrap())]
}

/// Counts the checks for cancellation, which SQLite makes after a fixed number of instructions.
fn cost(query: &str) -> usize {
    let checks = Arc::new(AtomicUsize::new(0));
    let counter = checks.clone();
    let count = move || {
        counter.fetch_add(1, Relaxed);
        false
    };
    run_until(&tables(1000), query, count).unwrap();
    checks.load(Relaxed)
}

#[test]
fn a_subquery_on_an_equal_key_costs_about_as_much_as_a_join() {
    let join = cost("select id, count(v) as x from a left join b on owner = id group by id");
    for query in [
        "select (select count(*) from b where b.owner = a.id) as x from a",
        "select (select max(v) from \"B\" as o where kind = 1 and id = o.owner and v < id) as x from a",
        "select (select v from b o where owner = id order by v desc limit 1) as x from a",
        "select (select count(*) from b where lower(owner) = lower(id)) as x from a",
        "select id from a where not exists (select 1 from b where owner = id and v > 80)",
        "select id from a join b on owner = id where v = (select max(v) from b where owner = id)",
        "with c as (select owner as k, v from b) select (select sum(v) from c where k = id) as x from a",
    ] {
        let subquery = cost(query);
        assert!(subquery <= 3 * join, "{query}: {subquery} against {join}");
    }
}

#[test]
fn indexes_change_neither_values_nor_their_order() {
    for query in [
        "select (select group_concat(v) from b HINT where owner = id and v > 3) as x from a",
        "select (select group_concat(v) from b HINT where owner = id and (kind = 2 or kind = 0)) as x from a",
        "select (select group_concat(b.rowid) from b HINT where owner = id + 1 or owner = id) as x from a",
        "select owner + (select count(*) from b o HINT where o.owner = b.owner) as x from b",
        "select v + (select min(v) from b HINT where owner = id) as x from a join b on owner = id",
        "with b as (select id as owner, 1 as v from a) select (select sum(v) from b HINT where owner = id) as x from a",
    ] {
        let scanned = values(&tables(50), &query.replace("HINT", "not indexed"));
        assert_eq!(values(&tables(50), &query.replace("HINT", "")), scanned, "{query}");
    }
}

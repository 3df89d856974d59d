//! Rust code written against release 0.1.0, which must keep compiling. See `README.md` beside this crate's manifest.

#[rustfmt::skip]
#[path = "../release/api/mod.rs"]
mod api;

/// Auto traits of the release's types that a private field can silently remove.
const _: () = {
    use dml_compute::table::{ArrowTable, NdJson, NdJsonAsCsv};

    const fn is_unwind_safe<T: std::panic::UnwindSafe + std::panic::RefUnwindSafe>() {}
    is_unwind_safe::<(ArrowTable<std::fs::File>, NdJson, NdJsonAsCsv)>();
    is_unwind_safe::<dml_net::membership::Membership>();
};

/// The examples in the release's API documentation.
#[cfg(doctest)]
mod doctests {
    #[doc = include_str!("../release/doctests/dml.md")]
    mod dml {}

    #[doc = include_str!("../release/doctests/dml_compute_inputs.md")]
    mod dml_compute_inputs {}

    #[doc = include_str!("../release/doctests/dml_compute_table.md")]
    mod dml_compute_table {}

    #[doc = include_str!("../release/doctests/dml_core_sim.md")]
    mod dml_core_sim {}

    #[doc = include_str!("../release/doctests/dml_store_conformance.md")]
    mod dml_store_conformance {}
}

//! Rust code written against each release, which must keep compiling. See `README.md` beside this crate's manifest.
//!
//! The examples that are modules here are type-checked, but not linked.
#![allow(dead_code)]

#[rustfmt::skip]
#[path = "../release"]
mod v0_1 {
    mod api;
    #[path = "dml-compute/examples/onnx_cases.rs"]
    mod onnx_cases;
    #[path = "dml-core/examples/membership.rs"]
    mod membership;
    #[path = "dml-core/examples/routing.rs"]
    mod routing;
}

#[rustfmt::skip]
#[path = "../release/0.2.0"]
mod v0_2 {
    // `SwarmService` exists only on Unix.
    #[cfg(unix)]
    mod api;
    #[path = "dml-compute/examples/onnx_cases.rs"]
    mod onnx_cases;
    #[path = "dml-core/examples/building_blocks.rs"]
    mod building_blocks;
    #[path = "dml-core/examples/membership.rs"]
    mod membership;
    #[path = "dml-core/examples/routing.rs"]
    mod routing;
    #[path = "examples/custom_step.rs"]
    mod custom_step;
    #[path = "examples/deployments.rs"]
    mod deployments;
    #[path = "examples/embed_db.rs"]
    mod embed_db;
    #[path = "examples/embed_worker.rs"]
    mod embed_worker;
    #[path = "examples/local_cluster.rs"]
    mod local_cluster;
    #[path = "examples/own_learner.rs"]
    mod own_learner;
    #[path = "examples/pipeline_pattern.rs"]
    mod pipeline_pattern;
    #[path = "examples/registry.rs"]
    mod registry;
    #[path = "examples/simulate.rs"]
    mod simulate;
}

// The other examples of this release are identical to those of 0.2.0.
#[rustfmt::skip]
#[path = "../release/0.3.0"]
mod v0_3 {
    #[cfg(unix)]
    mod api;
    #[path = "dml-compute/examples/onnx_cases.rs"]
    mod onnx_cases;
    #[path = "dml-compute/examples/train.rs"]
    mod train;
    #[path = "dml-core/examples/membership.rs"]
    mod membership;
    #[path = "examples/custom_step.rs"]
    mod custom_step;
    #[path = "examples/monitoring.rs"]
    mod monitoring;
    #[path = "examples/registry.rs"]
    mod registry;
}

// The other examples of this release have the code of earlier ones.
#[rustfmt::skip]
#[path = "../release/0.4.0"]
mod v0_4 {
    #[cfg(unix)]
    mod api;
    #[path = "dml-compute/examples/onnx_cases.rs"]
    mod onnx_cases;
    #[path = "dml-compute/examples/train.rs"]
    mod train;
    #[path = "dml-core/examples/three_nodes.rs"]
    mod three_nodes;
    #[path = "examples/beside_linfa.rs"]
    mod beside_linfa;
    #[path = "examples/local_cluster.rs"]
    mod local_cluster;
}

/// The examples in the releases' API documentation.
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

    #[doc = include_str!("../release/0.2.0/doctests.md")]
    mod v0_2 {}

    #[doc = include_str!("../release/0.3.0/doctests.md")]
    mod v0_3 {}

    #[doc = include_str!("../release/0.4.0/doctests.md")]
    mod v0_4 {}
}

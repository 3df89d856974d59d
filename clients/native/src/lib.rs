//! The Python extension module `dml._native`.

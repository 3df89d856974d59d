//! Recognizes model files by their first bytes.

use memchr::memmem;

use crate::{ImportError, Library, catboost};

/// The number of leading bytes that identify a format.
pub const DETECT_BYTES: usize = 4096;

const SAVE_XGBOOST: &str = "save the model with save_model(\"model.json\")";
const SAVE_NATIVE: &str = "save the model with its library's save_model, or pass the fitted model to \
                           cluster.registry.register in Python";

/// Returns the library that wrote a file, given at least its first [`DETECT_BYTES`].
pub fn detect(bytes: &[u8]) -> Option<Library> {
    let prefix = &bytes[..bytes.len().min(DETECT_BYTES)];
    let has = |text: &[u8]| memmem::find(prefix, text).is_some();
    if prefix.starts_with(b"tree\nversion=") || prefix.starts_with(b"tree\r\nversion=") {
        Some(Library::LightGbm)
    } else if catboost::detect(bytes) {
        Some(Library::CatBoost)
    } else {
        let is_object = prefix.trim_ascii_start().starts_with(b"{");
        let has_learner = has(b"\x07learner{") || has(b"\"learner\"") && has(b"\"attributes\"");
        (is_object && has_learner && refusal(prefix).is_none()).then_some(Library::XgBoost)
    }
}

/// Returns the error for a file in a model format that DML recognizes but does not read.
pub fn refusal(bytes: &[u8]) -> Option<ImportError> {
    let prefix = &bytes[..bytes.len().min(DETECT_BYTES)];
    let has = |text: &[u8]| memmem::find(prefix, text).is_some();
    let (what, advice) = match prefix.trim_ascii_start() {
        [0x80, 2..=5, ..] => ("pickle or joblib files, because loading them runs code", SAVE_NATIVE),
        [b'c', ..] if has(b"copy_reg\n_reconstructor") => {
            ("pickle files, because loading them runs code", SAVE_NATIVE)
        }
        [0x78, 0x01 | 0x5e | 0x9c | 0xda, ..] => {
            ("zlib streams, such as compressed joblib files", SAVE_NATIVE)
        }
        [b'{', ..] if has(b"\"max_feature_idx\"") => {
            ("the JSON of LightGBM's dump_model", "save the model with save_model(\"model.txt\")")
        }
        [b'{', ..] if has(b"\x06Config{") || has(b"{\"Config\":") => {
            ("XGBoost's memory snapshots", SAVE_XGBOOST)
        }
        [b'{', ..] => return None,
        [b'[', ..] if has(b"\"nodeid\"") => ("the JSON of XGBoost's dump_model", SAVE_XGBOOST),
        text if text.starts_with(b"booster[0]") => ("the text of XGBoost's dump_model", SAVE_XGBOOST),
        _ if prefix.starts_with(b"binf")
            || has(b"\0\0gbtree")
            || has(b"\0\0gblinear")
            || has(b"\0\0dart") =>
        {
            ("XGBoost's old binary format", SAVE_XGBOOST)
        }
        _ => return None,
    };
    Some(ImportError::unsupported(what, advice))
}

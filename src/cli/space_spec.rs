//! Parsers for the `--param` and `--keep` options of `dml tune`.

use dml_net::{protocol::model_spec::PER_COLUMN, view::ParamSetting};

/// One dimension of a search space.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct ParamSpec {
    /// The algorithm that it applies to, or `None` for all algorithms in the study.
    pub(crate) kind: Option<String>,
    pub(crate) name: String,
    pub(crate) tried: ParamSetting,
}

const SYNTAX_HINT: &str =
    "expected NAME=A..B, NAME=log:A..B, NAME=A,B,C or NAME=VALUE, such as learning_rate=log:0.01..0.3";

/// Parses `NAME=VALUES` or `ALGORITHM.NAME=VALUES`. The cluster validates the names.
pub(crate) fn parse(text: &str) -> Result<ParamSpec, String> {
    let (name, tried) = text.split_once('=').ok_or(SYNTAX_HINT)?;
    let name = name.trim();
    let (kind, name) = match name.split_once('.').filter(|_| !name.starts_with(PER_COLUMN)) {
        Some((kind, name)) => (Some(kind.trim().to_string()), name.trim()),
        None => (None, name),
    };
    if name.is_empty() || kind.as_ref().is_some_and(String::is_empty) {
        return Err(SYNTAX_HINT.into());
    }
    let tried = tried.parse().map_err(|error| format!("invalid values for {name}: {error}"))?;
    Ok(ParamSpec { kind, name: name.into(), tried })
}

/// Parses the number of models to keep. `all` becomes `u32::MAX`.
pub(crate) fn parse_keep(text: &str) -> Result<u32, String> {
    match (text, text.parse()) {
        ("best", _) => Ok(1),
        ("all", _) => Ok(u32::MAX),
        (_, Ok(count)) if count > 0 => Ok(count),
        _ => Err("expected best, all or a positive integer".into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_algorithm_prefix_is_optional() {
        let qualified = parse("ridge.alpha=log:1e-3..1").unwrap();
        assert_eq!((qualified.kind.as_deref(), qualified.name.as_str()), (Some("ridge"), "alpha"));
        assert_eq!(qualified.tried, "log:1e-3..1".parse().unwrap());
        assert_eq!(parse("alpha=1").unwrap().kind, None);
        for (text, kind) in
            [("monotone.age=1", None), ("gradient_boosting.monotone.age=1", Some("gradient_boosting"))]
        {
            let constraint = parse(text).unwrap();
            assert_eq!((constraint.kind.as_deref(), constraint.name.as_str()), (kind, "monotone.age"));
        }
    }

    #[test]
    fn errors_name_the_mistake() {
        for (text, fragment) in [
            ("", "NAME"),
            ("alpha", "NAME"),
            ("=1", "NAME"),
            (".alpha=1", "NAME"),
            ("alpha=", "invalid values for alpha: a value is missing"),
        ] {
            let error = parse(text).unwrap_err();
            assert!(error.contains(fragment), "{text}: {error}");
        }
        assert_eq!((parse_keep("best"), parse_keep("3"), parse_keep("all")), (Ok(1), Ok(3), Ok(u32::MAX)));
        assert!(parse_keep("0").is_err() && parse_keep("few").is_err());
    }
}

//! Parser for `--model`: `ALGORITHM` or `ALGORITHM:name=value,name=value`.

use dml_core::{Params, Value};
use dml_net::view::NewModel;

/// The prefix of the hyperparameters whose name ends in the name of a column.
pub(crate) const PER_COLUMN: &str = "monotone.";

/// Parses a model specification. The cluster validates the algorithm and its hyperparameters.
pub(crate) fn parse(text: &str) -> Result<NewModel, String> {
    let (kind, rest) = text.split_once(':').unwrap_or((text, ""));
    let kind = kind.trim();
    if kind.is_empty() || kind.contains(['=', ',']) {
        return Err("expected ALGORITHM or ALGORITHM:name=value,name=value, such as ridge:alpha=2.5".into());
    }
    let mut params = Params::default();
    for pair in pairs(rest).into_iter().map(str::trim).filter(|pair| !pair.is_empty()) {
        // The name of a column may contain an equals sign.
        let parts = if pair.starts_with(PER_COLUMN) { pair.rsplit_once('=') } else { pair.split_once('=') };
        let (name, value) = match parts.map(|(name, value)| (name.trim(), value.trim())) {
            Some((name, value)) if !name.is_empty() && !value.is_empty() => (name, value),
            _ => return Err(format!("'{pair}' is not a hyperparameter: expected name=value")),
        };
        let value = Value::parse(value).ok_or_else(|| format!("{value} is not a finite number"))?;
        if params.0.insert(name.into(), value).is_some() {
            return Err(format!("{name} is given twice"));
        }
    }
    Ok(NewModel { kind: kind.into(), params })
}

/// Splits hyperparameters at commas, except for those within the name of a column.
fn pairs(text: &str) -> Vec<&str> {
    let mut pairs = Vec::new();
    let mut start = 0;
    for (end, _) in text.match_indices(',') {
        let pair = &text[start..end];
        if pair.contains('=') || !pair.trim_start().starts_with(PER_COLUMN) {
            pairs.push(pair);
            start = end + 1;
        }
    }
    pairs.push(&text[start..]);
    pairs
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_algorithms_and_typed_hyperparameters() {
        assert_eq!(parse("ridge"), Ok(NewModel { kind: "ridge".into(), params: Params::default() }));
        assert_eq!(parse("ridge:"), parse("ridge"));
        let model = parse("forest: n=300, rate=0.5,deep=true,rule=sqrt,small=1e-3").unwrap();
        let params: Vec<_> = model.params.0.into_iter().collect();
        let expected = [
            ("deep", Value::Bool(true)),
            ("n", Value::Int(300)),
            ("rate", Value::Float(0.5)),
            ("rule", Value::Text("sqrt".into())),
            ("small", Value::Float(1e-3)),
        ];
        assert_eq!(params, expected.map(|(name, value)| (name.to_string(), value)));
    }

    #[test]
    fn constrained_columns_may_contain_punctuation() {
        let model =
            parse("gradient_boosting:monotone.Income, total=1,max_depth=3,monotone.a=b:c=-1").unwrap();
        let params: Vec<_> = model.params.0.into_iter().collect();
        let expected = [("max_depth", 3), ("monotone.Income, total", 1), ("monotone.a=b:c", -1)];
        assert_eq!(params, expected.map(|(name, value)| (name.to_string(), Value::Int(value))));
    }

    #[test]
    fn errors_name_the_mistake() {
        for (text, fragment) in [
            ("", "ALGORITHM"),
            (":alpha=1", "ALGORITHM"),
            ("alpha=1", "ALGORITHM"),
            ("ridge:alpha", "'alpha'"),
            ("ridge:alpha=", "'alpha='"),
            ("ridge:=1", "'=1'"),
            ("ridge:alpha=1,alpha=2", "twice"),
            ("ridge:alpha=inf", "finite"),
            ("ridge:alpha=1e999", "finite"),
        ] {
            let error = parse(text).unwrap_err();
            assert!(error.contains(fragment), "{text}: {error}");
        }
    }
}

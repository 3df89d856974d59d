//! Parsers for `ALGORITHM[:NAME=VALUE,…]`, the text that names a model in the CLI and the web console. The API
//! validates the algorithm and its hyperparameters.

use dml_core::{Params, Value};

use crate::view::{NewModel, NewSpace};

/// The prefix of the hyperparameters whose name ends in the name of a column.
pub const PER_COLUMN: &str = "monotone.";

/// Parses a model to train.
pub fn parse(text: &str) -> Result<NewModel, String> {
    let (kind, rest) = split_algorithm(text)?;
    let mut params = Params::default();
    for pair in pairs(rest) {
        let (name, value) = split_pair(pair)?;
        let value = Value::parse(value).ok_or_else(|| format!("{value} is not a finite number"))?;
        if params.0.insert(name.into(), value).is_some() {
            return Err(format!("{name} is given twice"));
        }
    }
    Ok(NewModel { kind: kind.into(), params })
}

/// Parses a model to tune. Besides what [`parse`] accepts, a value can be a range or a list to search.
pub fn parse_space(text: &str) -> Result<NewSpace, String> {
    let (kind, rest) = split_algorithm(text)?;
    let mut settings: Vec<(&str, String)> = Vec::new();
    for pair in pairs(rest) {
        match settings.last_mut() {
            Some((_, list)) if !pair.contains('=') => list.extend([",", pair]),
            Some(_) | None => settings.push(split_pair(pair).map(|(name, value)| (name, value.into()))?),
        }
    }
    let mut space = NewSpace { kind: kind.into(), ..NewSpace::default() };
    for (name, values) in settings {
        let setting = values.parse().map_err(|error| format!("invalid values for {name}: {error}"))?;
        if !space.name(name, setting) {
            return Err(format!("{name} is given twice"));
        }
    }
    Ok(space)
}

fn split_algorithm(text: &str) -> Result<(&str, &str), String> {
    let (kind, rest) = text.split_once(':').unwrap_or((text, ""));
    let kind = kind.trim();
    if kind.is_empty() || kind.contains(['=', ',']) {
        return Err("expected ALGORITHM or ALGORITHM:name=value,name=value, such as ridge:alpha=2.5".into());
    }
    Ok((kind, rest))
}

fn split_pair(pair: &str) -> Result<(&str, &str), String> {
    // The name of a column may contain an equals sign.
    let parts = if pair.starts_with(PER_COLUMN) { pair.rsplit_once('=') } else { pair.split_once('=') };
    match parts.map(|(name, value)| (name.trim(), value.trim())) {
        Some((name, value)) if !name.is_empty() && !value.is_empty() => Ok((name, value)),
        Some(_) | None => Err(format!("'{pair}' is not a hyperparameter: expected name=value")),
    }
}

/// Splits hyperparameters at commas, except for those within the name of a column.
fn pairs(text: &str) -> impl Iterator<Item = &str> {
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
    pairs.into_iter().map(str::trim).filter(|pair| !pair.is_empty())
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

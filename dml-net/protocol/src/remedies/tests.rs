use super::*;
use crate::view::ReadOptions;

fn reading(syntax: Syntax) -> Interface {
    Interface::new(syntax, &[OptionGroup::Reading])
}

#[test]
fn each_syntax_spells_flags_and_values() {
    let flags = "--type COLUMN=float, --decimal ',', --no-header or --skip-rows";
    let note = Note::warning("codes", format!("read as text; use {flags}")).in_column("a b");
    for (syntax, expected) in [
        (Syntax::Flags, flags),
        (Syntax::Query, "?type=a%20b=float, ?decimal=,, ?header=false or ?skip_rows="),
        (Syntax::Python, r#"type={"a b": "float"}, decimal=",", header=False or `skip_rows`"#),
        (
            Syntax::Workflow,
            r#"read = { type = "a b=float" }, read = { decimal = "," }, read = { header = false } or `read.skip_rows`"#,
        ),
    ] {
        assert_eq!(reading(syntax).note(&note).message, format!("read as text; use {expected}"));
    }
    assert_eq!(reading(Syntax::Json).error("use --skip-footer 0"), r#"use "read": { "skip_footer": 0 }"#);
}

#[test]
fn values_are_told_from_prose() {
    for (message, expected) in [
        ("as --type says", "as `type` says"),
        ("use --missing none", r#"use missing="none""#),
        ("use --missing ''", r#"use missing="""#),
        ("read with --delimiter ';' --header", r#"read with delimiter=";" header=True"#),
        ("--date-format dmy or --date-format mdy", r#"date_format="dmy" or date_format="mdy""#),
        ("the file's 'é's' and '5'' differ; use --sheet", "the file's 'é's' and '5'' differ; use `sheet`"),
    ] {
        assert_eq!(reading(Syntax::Python).error(message), expected);
    }
}

#[test]
fn data_commands_and_the_flags_of_nodes_stay() {
    for message in [
        "unseen: 'a; use --sheet' (1)",
        "run `dml x --header`",
        "slow: raise --onnx-timeout",
        "a: ",
        "'",
        r#"invalid type: string "ls --type f", expected u64"#,
        "no such column: --type_id or --sheet2",
    ] {
        assert_eq!(Interface::new(Syntax::Python, &[]).error(message), message);
    }
}

#[test]
fn a_remedy_names_no_option_that_the_interface_lacks() {
    let names = ReadOptions::NAMES.map(|(name, _)| name);
    let names = names.into_iter().filter(|name| !["keep", "target"].contains(name));
    for name in names.chain(["max_failed", "strict_inputs"]) {
        let message = format!("a finding; if not, use --{}; more", name.replace('_', "-"));
        let worded = Interface::new(Syntax::Flags, &[]).error(&message);
        assert!(worded.starts_with("a finding; ") && worded.ends_with("; more"), "{worded}");
        assert!(!worded.contains("--") && !worded.contains("if not"), "{worded}");
    }
}

#[test]
fn the_options_of_an_upload_say_where_they_apply() {
    let message = "ambiguous; use --decimal ','";
    let inherited = Interface::of_dataset().error(message);
    assert_eq!(reading(Syntax::Json).error(&inherited), "ambiguous; use ?decimal=, in POST /v1/datasets");
    assert_eq!(
        Interface::of_step("train").error(message),
        r#"ambiguous; use read = { decimal = "," } in the import step"#
    );
    assert_eq!(
        Interface::console().error(message),
        "ambiguous; use “Decimal separator” set to “,” in the upload form"
    );
}

#[test]
fn only_a_deploy_can_turn_strict_inputs_off() {
    let message = "held back; deploy with --strict-inputs=false";
    assert_eq!(Interface::of_step("deploy").error(message), "held back; deploy with strict_inputs = false");
    assert!(Interface::of_step("alias").error(message).ends_with("strict inputs off"));
}

#[test]
fn the_remedies_of_a_training_need_its_options() {
    let note =
        Note::info("time-suggested", "dated").with_remedy(Remedy::ValidateByTime { column: "day".into() });
    let worded = |accepted: &[OptionGroup]| Interface::new(Syntax::Python, accepted).note(&note).message;
    assert_eq!(worded(&[OptionGroup::Training]), r#"dated; to validate on the latest rows, use time="day""#);
    assert_eq!(worded(&[]), "dated");
}

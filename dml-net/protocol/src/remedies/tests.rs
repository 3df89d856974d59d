use dml_compute::table::{Location, TableError, TableReader};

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
    let names = ReadOptions::DESCRIPTIONS.iter().map(|(name, _)| *name);
    let names = names.filter(|name| !["keep", "keep_typed", "target"].contains(name));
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

#[test]
fn leaks_texts_and_gaps_have_remedies_in_each_syntax() {
    let note = |remedy| Note::warning("code", "found").with_remedy(remedy);
    let leaks = note(Remedy::ExcludeAll { columns: vec!["a".into(), "b".into()] });
    let text = note(Remedy::ValidateByText { column: "body".into() });
    let gap = |gap: &str| note(Remedy::LeaveGap { gap: gap.into() });
    for (syntax, note, ending) in [
        (Syntax::Json, &leaks, "list the other columns in features"),
        (Syntax::Json, &text, r#"use "group": "body" and "text": ["body"]"#),
        (Syntax::Python, &text, r#"use group="body" and text=["body"]"#),
        (Syntax::Workflow, &gap("56d"), r#"use gap = "56d""#),
        (Syntax::Python, &gap("12"), "use gap=12"),
    ] {
        let message = Interface::new(syntax, &[OptionGroup::Training]).note(note).message;
        assert!(message.ends_with(ending), "{message}");
    }
    assert!(Interface::without_options().note(&leaks).message.ends_with("exclude them from the features"));
}

/// Returns each syntax with each set of option groups.
fn all_interfaces() -> impl Iterator<Item = Interface> {
    let syntaxes =
        [Syntax::Flags, Syntax::Query, Syntax::Json, Syntax::Python, Syntax::Workflow, Syntax::Console];
    syntaxes.into_iter().flat_map(|syntax| (0..64).map(move |groups| Interface { syntax, groups }))
}

fn read(table: &[u8], options: &[(&str, &str)]) -> Result<Vec<Note>, TableError> {
    let reader = TableReader::new(ReadOptions::from_pairs(options.iter().copied())?);
    Ok(reader.read(&mut &table[..], &mut Vec::new())?.notes)
}

#[test]
fn typed_and_parsed_notes_are_worded_alike() {
    let tables: [&[u8]; 15] = [
        b"x;y\n1.234;a\n2.345;b\n",
        b"x,y\n\"1,234\",a\n\"2,345\",b\n",
        b"day,y\n01/02/2004,a\n03/04/2004,b\n",
        b"day,y\n01/02/04,a\n13/04/04,b\n",
        b"a b,y\n01.5,a\n02.5,b\n",
        b"x,y\n1,a\n?,b\ninf,c\n2,d\n",
        b"country,y\nNA,1\nUS,2\nDE,3\nNA,4\n",
        b",x\n0,a\n1,b\n2,c\n",
        b"x,y\ncaf\xE9,1\nb,2\n",
        b"It's a report; of 2004\n\nx,y,z\n1,2,3\n4,5,6\n\nSource: us\n",
        b"1,2.5\n3,4.5\n5,6.5\n",
        b"name,2003,2004\na,1,2\nb,3,4\n",
        b"name,x,y\na,1,2\nb,3,4\nc,5,7\nTotal,9,13\n",
        b"x,y\nRed,1.1\nred,1.10\nBlue,1.2\nblue,1.3\n",
        b"x y\n1 2\n3 4\n",
    ];
    let mut notes: Vec<Note> = tables.iter().flat_map(|table| read(table, &[]).unwrap()).collect();
    for note in &notes {
        assert_eq!(note.message.contains(" --"), !note.suggested_options().is_empty(), "{note}");
    }
    let suggested: Vec<&str> = notes.iter().flat_map(Note::suggested_options).map(|it| it.name).collect();
    for name in ["type", "decimal", "date_format", "encoding", "header", "skip_rows", "skip_footer"] {
        assert!(suggested.contains(&name), "{name} is not among {suggested:?}");
    }
    for (name, value) in [("missing", "none"), ("missing", "NA"), ("missing", ""), ("header", "false")] {
        notes.push(Note::warning("code", "a finding").suggest("; if not, use", name, Some(value)));
    }
    // These have been reworded once, so their text no longer ends with their typed remedy.
    notes.extend(Interface::of_dataset().notes(&notes));
    for note in &notes {
        let stored: Note = serde_json::from_value(serde_json::to_value(note).unwrap()).unwrap();
        assert!(stored == *note && stored.suggested_options().is_empty(), "{note}");
        for interface in all_interfaces() {
            assert_eq!(interface.note(note), interface.note(&stored), "{interface:?}");
        }
    }
}

#[test]
fn typed_and_parsed_errors_are_worded_alike() {
    let ragged = || read(b"x,y\n1,2\n3,4\n5,6,7,8\n9,10\n11,12\n", &[]).unwrap_err();
    let layout = "; if the layout was misread, use --delimiter, --skip-rows or --skip-footer";
    for (error, ending) in [
        (ragged(), layout),
        (TableError::InFile { file: "a.csv".into(), error: Box::new(ragged()) }, layout),
        (
            TableError::NotUtf8 { place: Location::default(), byte: 0xE9 },
            "1252: name its encoding with --encoding, or convert it, for example with 'iconv -f WINDOWS-1252 -t UTF-8'",
        ),
        (TableError::BadEncoding { encoding: "UTF-16LE", offset: 2 }, "2: name its encoding with --encoding"),
        (
            read(b"day,y\n01/02/2004,a\n03/04/2004,b\n", &[("type", "day=date")]).unwrap_err(),
            "first: choose with --date-format dmy or --date-format mdy",
        ),
    ] {
        let message = error.to_string();
        let remedy = error.option_remedy();
        assert!(message.ends_with(ending) && !remedy.options.is_empty(), "{message}");
        for interface in all_interfaces() {
            let typed = interface.reword(&message, Some(&remedy), None);
            assert_eq!(typed, interface.error(&message), "{interface:?}");
        }
    }
}

#[test]
fn the_finding_of_a_typed_note_is_not_parsed() {
    let note = Note::warning("code", "skipped 'a' --sheet b'").suggest("; use", "skip_rows", None);
    assert_eq!(reading(Syntax::Python).note(&note).message, "skipped 'a' --sheet b'; use `skip_rows`");
}

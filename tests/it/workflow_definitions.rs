//! The errors that checking a definition reports, and its JSON Schema.

use dml::net::workflows::{check, schema};

/// Asserts the only error in a definition. `^` marks its position, and is removed first.
#[track_caller]
fn assert_error(marked: &str, expected: &str) {
    let (before, after) = marked.split_once('^').unwrap();
    let position =
        (before.matches('\n').count() + 1, before.rsplit('\n').next().unwrap().chars().count() + 1);
    let errors = check(&[before, after].concat()).errors;
    assert!(
        errors.len() == 1
            && (errors[0].line, errors[0].column) == position
            && errors[0].message.contains(expected),
        "expected {expected:?} at {position:?}, found {errors:#?}"
    );
}

#[test]
fn errors_in_steps_have_a_line_and_a_column() {
    let head = "name = 'w'\nparams.n = { type = 'integer', default = 1 }\n[steps.a]\nimport = { dataset = 'd' }\n[steps.b]\n";
    for (step, expected) in [
        ("set = { x = 'é ${^aa.rows}' }", "there is no step 'aa'; did you mean 'a'?"),
        ("set = { x = '${a.^row}' }", "a has no field row"),
        ("set = { x = '${params.^m}' }", "params has no field m; it has n"),
        ("set = { x = '${^item}' }", "item is not defined here"),
        ("set = { x = '${^a}' }", "such as a.state"),
        ("set = { x = '^${a.rows' }", "no closing }"),
        ("set = {}\nafter = ['a', ^'z']", "there is no step 'z'"),
        ("set = {}\nwhen = \"a.rows ^> 'many'\"", "cannot compare an integer with a string"),
        ("set = {}\nwhen = \"a.state == ^'fail'\"", "never 'fail'"),
        ("set = {}\nwhen = 'a.^rows'", "expected true or false"),
        ("set = {}\n^for_each = '${a.rows}'", "for_each needs a list"),
        ("set = {}\n^retries = 'three'", "expected u32"),
        ("set = {}\n^retires = 3", "did you mean 'retries'?"),
        ("set = {}\n^timeout = 'soon'", "not a duration"),
        ("set = {}\nat_most_once = true\n^retries = 1", "cannot have retries"),
        ("set = {}\nrequires = { ^memory = 'lots' }", "expected a size"),
        ("set = {}\n^sql = { query = 'select 1' }", "already has the kind set"),
        ("^train = { dataset = '${a.dataset}' }", "missing field `target`"),
        ("train = { dataset = 'd', target = 'y', ^modles = [] }", "unknown field `modles`"),
        ("train = { ^dataset = '${a.rows}', target = 'y' }", "expected a string, but this is an integer"),
        ("^sql = '${run.event}'", "must be a table"),
        ("set = { x = ^}", ""),
    ] {
        assert_error(&format!("{head}{step}"), expected);
    }
}

#[test]
fn errors_in_the_workflow_have_a_line_and_a_column() {
    let step = "\n[steps.a]\nset = {}";
    for (head, expected) in [
        ("^name = 'a/b'", "not '/'"),
        ("name = 'w'\n^keep_runs = 0", "from 1 to 100000"),
        ("name = 'w'\n[trigger]\n^cron = 'weekly please'", "minute, hour"),
        ("name = 'w'\n[trigger]\n^cron = '0 0 30 2 *'", "no date matches"),
        ("name = 'w'\n[trigger]\ncron = '@daily'\n^zone = 'Lisbon'", "not an IANA time zone"),
        ("name = 'w'\n[trigger]\nrun = { ^workflow = 'w' }", "cannot trigger itself"),
        ("name = 'w'\nparams.n = { type = 'integer', ^default = 'x' }", "must be of type integer"),
        ("name = 'w'\ntrigger.every = '1h'\nparams.^n = { type = 'date' }", "needs a default"),
        ("name = 'w'\n[steps.^my-step]\nset = {}", "letters, digits or underscores"),
        ("name = 'w'\n[steps.^run]\nset = {}", "reserved"),
        (
            "name = 'w'\n[steps.^x]\nset = { v = '${y.v}' }\n[steps.y]\nset = {}\nafter = ['a', 'x']",
            "x needs y needs x",
        ),
    ] {
        assert_error(&format!("{head}{step}"), expected);
    }
    let train = "name = 'w'\nsteps.a.train = { dataset = 'd', target = 'y' }";
    assert_error(&format!("{train}\nsteps.b.set.x = '${{a.metrics.^auc}}'"), "roc_auc");
    assert_error(
        "{\"name\": \"w\",\n \"steps\": {\"a\": {\"set\": {\"x\": \"${^b.y}\"}}}}",
        "there is no step 'b'",
    );
    assert_error("{\"name\": \"w\",\n \"steps\": ^}", "expected value");
}

#[test]
fn oversized_definitions_are_rejected() {
    let steps: String = (0..201).map(|n| format!("steps.s{n}.set = {{}}\n")).collect();
    let nested = format!("{}{}", "[".repeat(40), "]".repeat(40));
    for (source, expected) in [
        (format!("name = 'w'\n{steps}"), "1 to 200 steps"),
        (format!("name = 'w'\nsteps.a.set.x = {nested}"), "32 levels"),
        (format!("name = 'w'\nsteps.a = {{ set = {{}}, for_each = {:?} }}", [0; 1001]), "at most 1000 items"),
        (format!("# {}", "x".repeat(200_000)), "at most 128 KiB"),
        (format!("{{\"name\": {}", "[".repeat(100_000)), ""),
    ] {
        let errors = check(&source).errors;
        assert!(errors[0].message.contains(expected), "{errors:?}");
    }
}

#[test]
fn steps_are_sorted_and_the_schema_has_every_kind() {
    let source = "name = 'w'\n[steps.z]\nset = { x = '${y.x}' }\n[steps.y]\nset = { x = 1 }\n[steps.a]\nset = {}\n[on_failure]\nset = {}";
    let steps = check(source).definition.unwrap().steps;
    assert_eq!(Vec::from_iter(steps.iter().map(|step| &step.name)), ["y", "z", "a", "on_failure"]);
    assert_eq!(steps[3].needs, ["z", "a"]);
    let schema = schema();
    for field in ["train", "sql", "import", "command", "custom", "retries", "when"] {
        assert!(schema["$defs"]["Step"]["properties"][field].is_object(), "{field}");
    }
}

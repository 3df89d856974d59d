//! Checking the arguments of SQLite's date functions, and strings that stand for times.

use std::fmt::Display;

use dml_compute::table::Note;

use super::{
    Checker,
    types::{Type, Typed},
};

/// SQLite reads a numeric string as a Julian day, and moves February 30 into March.
const IS_NO_TIME: &str = "julianday(v) is null or cast(v as numeric) = v \
    or v glob '????-*' and substr(v, 9, 2) > '28' and date(substr(v, 1, 10), '+0 days') <> substr(v, 1, 10)";

/// The modifiers that say how to read a number.
const NUMBER_MODIFIERS: [&str; 3] = ["unixepoch", "julianday", "auto"];

fn is_any(modifier: Option<&Typed>, words: &[&str]) -> bool {
    let text = modifier.and_then(|modifier| modifier.literal.as_deref());
    text.is_some_and(|text| words.iter().any(|word| text.eq_ignore_ascii_case(word)))
}

impl Checker<'_> {
    /// Checks a call of `date`, `time`, `datetime`, `julianday`, `unixepoch` or `strftime`.
    pub(super) fn date_function(&mut self, place: &dyn Display, name: &str, arguments: &[Typed]) -> Typed {
        let Some([time, modifiers @ ..]) = arguments.get(usize::from(name == "strftime")..) else {
            // Running it reports that it reads the clock.
            return self.opaque(Type::Unknown);
        };
        if name == "strftime" {
            self.check_format(place, &arguments[0]);
        }
        self.check_time(place, time, modifiers.first());
        for position in 0..modifiers.len() {
            self.check_modifier(place, time, modifiers, position);
        }
        let r#type = match name {
            "date" => Type::Date,
            "datetime" => Type::DateTime,
            "julianday" if time.r#type == Type::Date && modifiers.is_empty() => Type::JulianDay,
            "julianday" => Type::Float,
            "unixepoch"
                if modifiers.iter().any(|modifier| is_any(Some(modifier), &["subsec", "subsecond"])) =>
            {
                Type::Float
            }
            "unixepoch" => Type::Integer,
            _ => Type::Text,
        };
        let mut value = Typed::call(r#type, name, arguments);
        if name != "strftime" {
            return value;
        }
        // The format alone decides the form.
        value.example =
            Typed::call(r#type, name, &[arguments[0].clone(), self.opaque(Type::DateTime)]).example;
        self.narrow_text(value)
    }

    fn check_format(&mut self, place: &dyn Display, format: &Typed) {
        let message = "needs a format first and a time second, as in strftime('%Y-%m', x), and knows only %d %e %f %F %G \
                       %g %H %I %j %J %k %l %m %M %p %P %R %s %S %T %u %U %V %w %W %Y and %%";
        if format.r#type.is_temporal() {
            return self.report_mistake(place, message);
        }
        self.check_argument(place, format, "instr(v, '%') = 0 or strftime(v, '2001-01-11') is null", message);
        if format.literal.as_ref().is_some_and(|text| text.replace("%M:%f", "").contains("%f")) {
            self.warn(
                "sql-dates",
                place,
                "prints %f as seconds with milliseconds, not as microseconds: write '%H:%M:%f'",
            );
        }
    }

    /// Reports an invalid constant. The current functions report other invalid arguments when they meet them.
    fn check_argument(&mut self, place: &dyn Display, argument: &Typed, is_invalid: &str, message: &str) {
        if argument.is_constant() {
            if self.may_have(argument, is_invalid) {
                self.report_mistake(place, message);
            }
        } else if self.is_feature_set() && self.probe(argument, is_invalid) == Some(true) {
            self.warn("sql-dates", place, "is null for an unknown format or modifier");
        } else {
            self.require_current_dialect("sql-dates", place, "is null for an unknown format or modifier");
        }
    }

    pub(super) fn check_time(&mut self, place: &dyn Display, time: &Typed, modifier: Option<&Typed>) {
        if is_any(modifier, &NUMBER_MODIFIERS) {
            if is_any(modifier, &["auto"]) {
                return;
            }
            if time.r#type.is_temporal() {
                self.report_mistake(
                    place,
                    "has a modifier for numbers, but is given a date: remove the modifier",
                );
            } else {
                self.use_as_number(place, time);
            }
        } else if time.r#type.is_number() {
            let is_suspect = time.r#type == Type::Integer || time.origin.is_some();
            // These are the Julian days of the years 0 to 9999.
            if self.probe(time, "v not between 1721059 and 5373485").unwrap_or(is_suspect) {
                let message = "reads a number as a Julian day: add the modifier 'unixepoch' for seconds since 1970, or \
                               write make_date(year, month, day)";
                self.warn("sql-dates", place, message);
            }
        } else if !time.r#type.is_temporal() {
            let message = "is null or wrong for a string that is not a valid time such as '2026-01-31 09:30': parse \
                           other forms with strptime(x, '%d/%m/%Y')";
            match self.probe(time, IS_NO_TIME) {
                Some(false) => {}
                Some(true) if time.is_constant() => self.report_mistake(place, message),
                Some(true) | None => self.warn("sql-dates", place, message),
            }
        }
    }

    fn check_modifier(&mut self, place: &dyn Display, time: &Typed, modifiers: &[Typed], position: usize) {
        let modifier = &modifiers[position];
        if is_any(Some(modifier), &["localtime", "utc"]) {
            // Running it reports that it reads the time zone.
            return;
        }
        if position > 0 && is_any(Some(modifier), &NUMBER_MODIFIERS) {
            self.report_mistake(place, "must have 'unixepoch', 'julianday' or 'auto' as its first modifier");
        }
        let message = "has a modifier that SQLite does not know: shift by seconds, minutes, hours, days, months or years, \
                       as in '-7 days', and write date_trunc('week', x) for the start of a week or a quarter";
        self.check_argument(place, modifier, "julianday(2451545, v) is null", message);

        let spelling = modifier
            .sample_sql()
            .or_else(|| modifier.example.clone())
            .unwrap_or_default()
            .to_ascii_lowercase();
        let adds_months =
            (spelling.contains("month") || spelling.contains("year")) && !spelling.contains(" of ");
        let is_settled = is_any(modifiers.get(position + 1), &["floor", "ceiling"])
            || is_any(modifiers[..position].last(), &["start of month", "start of year"]);
        if !adds_months || is_settled {
            return;
        }
        let mut arguments = vec![time.clone()];
        arguments.extend_from_slice(&modifiers[..=position]);
        let overflows = Typed::derive(Type::Boolean, &arguments, |sql| {
            let differs = format!("date({0}) <> date({0}, 'floor')", sql.join(", "));
            if position == 0 && time.r#type.is_temporal() {
                // Date functions are slow, and only the last days of a month can overflow.
                format!("iif(substr({}, 9, 2) > '28', {differs}, 0)", sql[0])
            } else {
                differs
            }
        });
        if self.may_have(&overflows, "v") {
            let message = "overflows a shorter month, so that a month after January 31 is in March: add the modifier \
                           'floor' after the shift to stop at the month's end";
            self.warn("sql-dates", place, message);
        }
    }

    /// Checks a string that is compared with `time`. Returns `false` if it stands for a month or a time of day.
    pub(super) fn check_compared_string(
        &mut self,
        place: &dyn Display,
        time: &Typed,
        string: &Typed,
        allows_prefix: bool,
    ) -> bool {
        let is_invalid = format!("v not glob '????-??-??*' or {IS_NO_TIME}");
        if !self.may_have(string, &is_invalid) {
            self.use_as_time(time);
            return true;
        }
        if self.compares_as_time(time, string) {
            return true;
        }
        let is_no_prefix =
            "v not glob '[0-9][0-9][0-9][0-9]' and v not glob '[0-9][0-9][0-9][0-9]-[0-9][0-9]'";
        if self.check_partial_dates(time) || allows_prefix && !self.may_have(string, is_no_prefix) {
            return false;
        }
        let message = "compares a date with a string that may not be one: write it as '2026-01-31', parse it with \
                       strptime(), or format the date with strftime()";
        self.warn("sql-dates", place, message);
        true
    }

    /// Warns and returns `true` if a value that is used as text is a column of months or times of day. An upload reads
    /// `2019-02` as `2019-02-01` and `08:30` as `1970-01-01 08:30:00`, which string functions then see.
    pub(super) fn check_partial_dates(&mut self, value: &Typed) -> bool {
        let Some(column) = value.origin.as_deref().filter(|_| value.r#type.is_temporal()) else {
            return false;
        };
        let mut tables = self.database.tables.values();
        if !tables.any(|table| table.partial_dates.get(column) == Some(&true)) {
            return false;
        }
        let message = "holds months or times of day, which a query sees as '2019-02-01' or '1970-01-01 08:30:00', \
                       not as '2019-02' or '08:30', also in comparisons; format it with strftime, or import it with the type text";
        self.add_warning(Note::warning("date-as-text", message).in_column(column));
        self.analysis.has_partial_dates = true;
        true
    }
}

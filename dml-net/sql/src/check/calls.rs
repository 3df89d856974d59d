//! Checking function calls.

use sqlparser::ast::{
    BinaryOperator, Expr, Function, FunctionArg, FunctionArgExpr, FunctionArgumentClause, FunctionArguments,
};

use super::{
    Checker,
    tables::unqualified,
    types::{Case, Decimal, Type, Typed},
};
use crate::monitor::Hazard;

/// The type to which a function converts its arguments.
#[derive(Clone, Copy)]
enum Takes {
    Anything,
    Numbers,
    Strings,
    Conditions,
}

/// The arguments and the result of some functions, and their names.
type Signature = (Takes, Type, &'static str);

const SCALARS: &[Signature] = &[
    (Takes::Numbers, Type::Float, "pi ln log log10 log2 log1p exp sqrt cbrt pow power mod"),
    (Takes::Numbers, Type::Float, "sin cos tan asin acos atan atan2 tanh radians degrees"),
    (Takes::Numbers, Type::Whole, "floor ceil ceiling trunc"),
    (Takes::Numbers, Type::Integer, "sign"),
    (Takes::Numbers, Type::Date, "make_date"),
    (Takes::Numbers, Type::DateTime, "to_timestamp"),
    (
        Takes::Strings,
        Type::Text,
        "substr substring left right replace translate trim ltrim rtrim lpad rpad repeat",
    ),
    (Takes::Strings, Type::Text, "lower upper concat concat_ws split_part regexp_extract regexp_replace"),
    (Takes::Strings, Type::Integer, "length len octet_length instr strpos unicode"),
    (Takes::Strings, Type::Boolean, "glob starts_with ends_with contains regexp_matches regexp_full_match"),
    (
        Takes::Anything,
        Type::Integer,
        "year isoyear decade quarter month week weekofyear yearweek day dayofmonth",
    ),
    (
        Takes::Anything,
        Type::Integer,
        "dayofweek weekday isodow dayofyear hour minute second millisecond epoch_ms",
    ),
    (Takes::Anything, Type::Integer, "date_diff datediff date_sub datesub"),
    (Takes::Anything, Type::Integer, "json_array_length json_error_position json_valid"),
    (Takes::Anything, Type::Float, "epoch"),
    (Takes::Anything, Type::Date, "last_day"),
    (Takes::Anything, Type::DateTime, "date_trunc datetrunc strptime try_strptime"),
    (Takes::Anything, Type::Text, "dayname monthname char hex quote soundex typeof unistr unistr_quote"),
    (
        Takes::Anything,
        Type::Text,
        "json json_array json_insert json_object json_patch json_pretty json_quote",
    ),
    (Takes::Anything, Type::Text, "json_array_insert json_remove json_replace json_set json_type"),
];

const AGGREGATES: &[Signature] = &[
    (Takes::Anything, Type::Integer, "count row_number rank dense_rank ntile"),
    (Takes::Anything, Type::Float, "percent_rank cume_dist entropy"),
    (Takes::Numbers, Type::Float, "avg total product mad skewness kurtosis corr covar_pop covar_samp"),
    (Takes::Numbers, Type::Float, "stddev stddev_samp stddev_pop variance var_samp var_pop"),
    (
        Takes::Numbers,
        Type::Float,
        "regr_slope regr_intercept regr_r2 percentile percentile_cont percentile_disc",
    ),
    (Takes::Conditions, Type::Integer, "count_if countif"),
    (Takes::Conditions, Type::Boolean, "bool_and bool_or"),
    (Takes::Strings, Type::Text, "group_concat string_agg"),
    (Takes::Anything, Type::Text, "json_group_array json_group_object"),
    (Takes::Anything, Type::Unknown, "jsonb_group_array jsonb_group_object"),
];

/// The aggregates and window functions that return one of the values of their first argument.
const SELECTORS: &str = "min max mode first last any_value quantile quantile_disc arg_max arg_min argmax argmin max_by \
    min_by lag lead first_value last_value nth_value";

const NEVER_NULL: &str =
    "count total row_number rank dense_rank ntile percent_rank cume_dist concat concat_ws typeof";

/// The functions that can be null although no argument is.
const PARTIAL: &str = "ln log log10 log2 log1p sqrt asin acos mod try_strptime json_extract json_type nth_value stddev \
    stddev_samp variance var_samp skewness kurtosis corr covar_samp regr_slope regr_intercept regr_r2";

/// The functions whose result has a form that follows from the forms of their arguments.
const FORMATTERS: &str =
    "substr substring left right replace trim lpad concat concat_ws split_part printf format";

fn is_among(name: &str, names: &str) -> bool {
    names.split(' ').any(|known| known == name)
}

/// Returns `true` if a function converts dates among its arguments to text.
fn takes_text(name: &str, arguments: &[Typed]) -> bool {
    let mut signatures = SCALARS.iter().chain(AGGREGATES);
    signatures.any(|(takes, _, names)| matches!(takes, Takes::Strings) && is_among(name, names))
        || is_among(name, "like printf format quote hex")
        || name.starts_with("json")
        || is_among(name, "coalesce ifnull iif if")
            && arguments.iter().any(|argument| argument.r#type.is_text())
}

impl<'a> Checker<'a> {
    /// Checks the arguments other than `*`.
    pub(super) fn arguments(&mut self, arguments: &'a [FunctionArg]) -> (Vec<&'a Expr>, Vec<Typed>) {
        let checked = arguments.iter().filter_map(|argument| match argument {
            FunctionArg::Unnamed(FunctionArgExpr::Expr(expr)) => Some((expr, self.expr(expr))),
            _ => None,
        });
        checked.unzip()
    }

    pub(super) fn call(&mut self, call: &'a Function) -> Typed {
        let FunctionArguments::List(list) = &call.args else { return self.unchecked() };
        let name = unqualified(&call.name);
        let uses = self.scope.uses.len();
        self.has_conditions |= call.filter.is_some() || is_among(&name, "iif if");
        let filter = call.filter.as_deref().map(|condition| self.condition(condition));
        let (operands, mut arguments) = self.arguments(&list.args);
        if let Some(text) = arguments.first().filter(|_| is_among(&name, "substr substring")) {
            self.check_substring(call, &operands, text);
        }
        if takes_text(&name, &arguments) {
            self.spell_all(&operands, &mut arguments);
        } else if !is_among(&name, "coalesce ifnull iif if nullif") {
            arguments.iter().for_each(|argument| self.use_as_time(argument));
        }
        if name == "mod" && arguments.len() == 2 {
            self.check_divisor(operands[1], &arguments[1]);
        }
        self.check_domain(call, &name, &operands, &arguments);
        if is_among(&name, "concat concat_ws group_concat string_agg") {
            arguments.iter().for_each(|part| self.check_printed_digits(call, part));
        }
        for clause in &list.clauses {
            if let FunctionArgumentClause::OrderBy(order) = clause {
                self.sort_keys(order);
            }
        }
        let may_be_empty = match &call.over {
            Some(window) => self.window(window),
            None => self.scope.group_keys.is_empty() && self.has_conditions,
        };
        let mut value = match self.aggregate(call, &name, &arguments) {
            Some(value) => {
                let is_shifted = is_among(&name, "lag lead") && arguments.len() < 3;
                let value = value.padded(may_be_empty || filter.is_some() || is_shifted);
                if call.over.is_none() {
                    self.scope.has_aggregate = true;
                    self.scope.uses.truncate(uses);
                }
                if list.duplicate_treatment.is_some() {
                    arguments.iter().for_each(|argument| self.check_key(call, argument));
                }
                if call.over.is_some() || filter.is_some() { value.within(self.new_id()) } else { value }
            }
            None => self.scalar(call, &name, &operands, &arguments),
        };
        if name == "round"
            && !self.is_exhausted()
            && arguments.first().is_some_and(|number| number.decimal == Some(Decimal::Computed))
            && let Ok(digits) = operands.get(1).map_or(Ok(0), |digits| digits.to_string().parse::<u8>())
        {
            self.monitor_operands(call, Hazard::BelowHalf(digits), &operands[..1]);
        }
        match (name.as_str(), arguments.as_slice()) {
            ("round", [_, _]) => value.decimal = Some(Decimal::Nearest),
            ("abs", [number]) => value.decimal = number.decimal,
            ("sum", [number]) => value.decimal = number.decimal.and(Some(Decimal::Computed)),
            ("floor" | "ceil" | "ceiling" | "trunc", [number]) => {
                let nearest = Typed::call(Type::Whole, "round", &arguments);
                self.check_near_tie(call, &BinaryOperator::Lt, number, &nearest, &operands);
            }
            _ => {}
        }
        if is_among(&name, NEVER_NULL) {
            value.is_nullable = false;
        } else if !value.is_nullable && is_among(&name, PARTIAL) {
            value.is_nullable = call.over.is_some() || self.may_be_null(&value);
        }
        if is_among(&name, FORMATTERS) { self.narrow_text(value) } else { value }
    }

    /// Checks the arguments and returns the result's type, if the function has one of these signatures.
    fn apply(
        &mut self,
        signatures: &[Signature],
        call: &Function,
        name: &str,
        arguments: &[Typed],
    ) -> Option<Type> {
        let (takes, result, _) = signatures.iter().find(|(_, _, names)| is_among(name, names))?;
        for argument in arguments {
            match takes {
                Takes::Anything => {}
                Takes::Numbers => {
                    self.use_as_number(call, argument);
                }
                Takes::Strings => self.use_as_text(call, argument),
                Takes::Conditions => self.use_as_condition(call, argument),
            }
        }
        Some(*result)
    }

    /// Returns `None` unless the function is an aggregate or a window function.
    fn aggregate(&mut self, call: &Function, name: &str, arguments: &[Typed]) -> Option<Typed> {
        let result = Typed { sample: None, example: None, ..Typed::call(Type::Unknown, name, arguments) };
        let r#type = match (name, arguments) {
            ("min" | "max", [_, _, ..]) => return None,
            ("lag" | "lead", [value, _, default]) => {
                self.common_type(call, &[value.clone(), default.clone()])
            }
            (_, [value, ..]) if is_among(name, SELECTORS) => {
                return Some(Typed {
                    is_nullable: result.is_nullable,
                    has_affinity: false,
                    collation: None,
                    ..value.clone().within(result.id)
                });
            }
            ("sum", [value]) => self.use_as_number(call, value).union(Type::Integer),
            ("median" | "quantile_cont", [value, ..]) if value.r#type.is_temporal() => Type::DateTime,
            ("median", [value]) if value.r#type.is_text() => Type::Text,
            ("median" | "quantile_cont", _) => Type::Float,
            _ => self.apply(AGGREGATES, call, name, arguments)?,
        };
        Some(Typed { r#type, ..result })
    }

    fn scalar(&mut self, call: &Function, name: &str, operands: &[&Expr], arguments: &[Typed]) -> Typed {
        let r#type = match (name, arguments) {
            ("date" | "time" | "datetime" | "julianday" | "unixepoch" | "strftime", _) => {
                return self.date_function(call, name, arguments);
            }
            ("like", _) => return self.like(call, arguments),
            ("coalesce" | "ifnull" | "greatest" | "least", _) => {
                let is_nullable = arguments.iter().all(|argument| argument.is_nullable);
                return Typed { is_nullable, ..self.choice(call, name, arguments, arguments) };
            }
            ("min" | "max", _) => {
                if arguments.iter().any(|argument| argument.is_nullable) {
                    let message = "is null if any argument is: write greatest() or least() to skip nulls, or CASE to keep them";
                    self.warn("sql-nulls", call, message);
                }
                return self.choice(call, name, arguments, arguments);
            }
            ("iif" | "if", _) => return self.conditional(call, arguments),
            ("nullif", [value, other]) => {
                // No number or date equals the empty string, which is all that this common guard needs.
                if other.literal.as_deref() != Some("") {
                    let [left, right] =
                        [value, other].map(|side| Typed { has_affinity: false, ..side.clone() });
                    // The function takes the collation of the first argument that has one.
                    self.compare(call, &BinaryOperator::Eq, &left, &right, &operands[..1]);
                }
                let is_never_zero = other.is_constant() && self.probe(other, "v = 0") == Some(true);
                return Typed {
                    is_nullable: true,
                    is_never_zero,
                    spelling: value.spelling,
                    ..Typed::call(value.r#type, name, arguments)
                };
            }
            ("lower" | "upper", [value]) => return self.change_case(call, name, value),
            ("likely" | "unlikely" | "likelihood", [value, ..]) => value.r#type,
            ("abs", [value]) if value.r#type.is_number() => value.r#type.numeric(),
            ("abs", [value]) => self.use_as_number(call, value).union(Type::Float),
            ("round", [value, digits @ ..]) => self.round(call, value, digits.first()),
            ("printf" | "format", [format, values @ ..]) => self.printf(call, format, values),
            ("date_part" | "datepart", [unit, _]) => match &unit.literal {
                Some(unit) if !unit.eq_ignore_ascii_case("epoch") => Type::Integer,
                _ => Type::Float,
            },
            ("timediff", _) => {
                arguments.iter().for_each(|time| self.check_time(call, time, None));
                Type::Text
            }
            _ => self.apply(SCALARS, call, name, arguments).unwrap_or(Type::Unknown),
        };
        Typed::call(r#type, name, arguments)
    }

    fn conditional(&mut self, call: &Function, arguments: &[Typed]) -> Typed {
        let mut results = Vec::new();
        for branch in arguments.chunks(2) {
            if let [condition, _] = branch {
                self.use_as_condition(call, condition);
            }
            results.extend(branch.last().cloned());
        }
        let mut value = self.choice(call, "iif", arguments, &results);
        value.is_nullable |= arguments.len().is_multiple_of(2);
        value
    }

    fn change_case(&mut self, call: &Function, name: &str, value: &Typed) -> Typed {
        self.use_as_text(call, value);
        if self.is_feature_set() {
            self.require_current_dialect("sql-case", call, "changes only ASCII letters");
        }
        let case = if name == "lower" { Case::Lower } else { Case::Upper };
        Typed { case: Some(case), ..Typed::call(Type::Text, name, std::slice::from_ref(value)) }
    }

    fn round(&mut self, call: &Function, value: &Typed, digits: Option<&Typed>) -> Type {
        self.use_as_number(call, value);
        let Some(digits) = digits else { return Type::Whole };
        if self.may_have(digits, "v < 0") {
            self.warn(
                "sql-conversion",
                call,
                "ignores negative digits: for hundreds, write round(x / 100) * 100",
            );
        }
        if digits.is_constant() && !self.may_have(digits, "v > 0") { Type::Whole } else { Type::Float }
    }

    fn printf(&mut self, call: &Function, format: &Typed, values: &[Typed]) -> Type {
        if values.iter().any(|value| value.is_nullable) {
            self.warn(
                "sql-nulls",
                call,
                "prints null as 0 or as an empty string: replace it with coalesce(), or use ||",
            );
        }
        // A `*` takes an argument of its own.
        let Some(format) = format.literal.as_ref().filter(|format| !format.contains('*')) else {
            return Type::Text;
        };
        let format = format.replace("%%", "");
        let mut conversions = format.split('%').skip(1);
        for value in values {
            match conversions
                .next()
                .and_then(|rest| rest.chars().find(|c| c.is_ascii_alphabetic() && *c != 'l'))
            {
                Some('d' | 'i' | 'u' | 'x' | 'X' | 'o') => {
                    self.use_as_integer(call, value);
                }
                Some('f' | 'e' | 'E' | 'g' | 'G') => {
                    self.use_as_number(call, value);
                }
                Some(_) => self.use_as_text(call, value),
                None => self.warn(
                    "sql-conversion",
                    call,
                    "ignores an argument: give each one a conversion such as %s or %d",
                ),
            }
        }
        Type::Text
    }
}

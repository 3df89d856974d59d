//! The weekly job in plain Rust: its orders, features, least squares fit and choice of a model.

use std::collections::BTreeMap;

pub(super) struct Order {
    pub(super) customer: i64,
    /// Days since the start of week 0.
    pub(super) day: i64,
    pub(super) amount: f64,
}

/// Returns a week's orders: up to three for each of 14 customers.
pub(super) fn orders_of(week: i64) -> Vec<Order> {
    let mut state = (week + 100).pow(4);
    let mut draw = |limit: i64| {
        state = state * 48_271 % 2_147_483_647;
        state % limit
    };
    let mut orders = Vec::new();
    for customer in 1..=14 {
        for _ in 0..draw(4) {
            let day = 7 * week + draw(7);
            let amount = (20 * customer + draw(100)) as f64 / 4.0;
            orders.push(Order { customer, day, amount });
        }
    }
    orders
}

/// A customer's spend, recency and next spend.
type Row = [f64; 3];

struct Model {
    /// The week of the run that trained it.
    week: i64,
    means: Row,
    slopes: [f64; 2],
}

impl Model {
    /// Solves the centered normal equations by Cramer's rule.
    fn fit(week: i64, rows: &[Row]) -> Self {
        let means: Row =
            std::array::from_fn(|at| rows.iter().map(|row| row[at]).sum::<f64>() / rows.len() as f64);
        let moment = |a: usize, b: usize| {
            rows.iter().map(|row| (row[a] - means[a]) * (row[b] - means[b])).sum::<f64>()
        };
        let determinant = moment(0, 0) * moment(1, 1) - moment(0, 1).powi(2);
        let slope = |own: usize, other: usize| {
            (moment(own, 2) * moment(other, other) - moment(other, 2) * moment(0, 1)) / determinant
        };
        Self { week, means, slopes: [slope(0, 1), slope(1, 0)] }
    }

    fn predict(&self, row: &Row) -> f64 {
        self.means[2] + self.slopes[0] * (row[0] - self.means[0]) + self.slopes[1] * (row[1] - self.means[1])
    }
}

#[derive(Default)]
pub(super) struct Oracle {
    pub(super) orders: Vec<Order>,
    /// The scores by week and customer.
    pub(super) published: BTreeMap<(i64, i64), f64>,
    champion: Option<Model>,
}

impl Oracle {
    fn rows(&self, week: i64) -> BTreeMap<i64, Row> {
        let mut rows: BTreeMap<i64, Row> = BTreeMap::new();
        for order in self.orders.iter().filter(|order| order.day.div_euclid(7) == week) {
            let row = rows.entry(order.customer).or_insert([0.0, 7.0, 0.0]);
            row[0] += order.amount;
            row[1] = row[1].min((7 * week + 7 - order.day) as f64);
        }
        for order in self.orders.iter().filter(|order| order.day.div_euclid(7) == week + 1) {
            rows.entry(order.customer).and_modify(|row| row[2] += order.amount);
        }
        rows
    }

    /// Runs the job for a week, and returns `true` if the challenger wins.
    pub(super) fn run(&mut self, week: i64) -> bool {
        let past: Vec<Row> = (2..=9).flat_map(|age: i64| self.rows(week - age).into_values()).collect();
        let challenger = Model::fit(week, &past);
        let unseen = self.rows(week - 1);
        let loss =
            |model: &Model| unseen.values().map(|row| (model.predict(row) - row[2]).powi(2)).sum::<f64>();
        let wins = self
            .champion
            .as_ref()
            .is_none_or(|champion| unseen.len() >= 5 && loss(&challenger) < loss(champion));
        let serving =
            self.champion.take().filter(|champion| !wins || champion.week > week).unwrap_or(challenger);
        for (customer, row) in self.rows(week) {
            self.published.insert((week, customer), serving.predict(&row));
        }
        self.champion = Some(serving);
        wins
    }
}

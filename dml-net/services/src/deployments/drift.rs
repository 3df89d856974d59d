//! The recent queries of a deployment, compared with the training data.

use dml_compute::model::drift::{Distribution, shares};
use dml_core::{
    Scope,
    ledger::{Key, Namespace},
    serving::{BinCounts, ModelFile},
};
use dml_net_protocol::{
    compile_once, literal,
    problem::Problem,
    serving::StatusQuery,
    view::{ColumnDrift, DriftBin, DriftView, Page},
};

use super::{
    Deployments,
    status::{self, not_found, own_key, version_name},
};
use crate::{Requester, ledger::UserLedger};

/// The smallest sample for which drift is reported. With ten bins, chance alone gives an index of about 9 / rows.
const MIN_QUERIES: u64 = 200;

#[compile_once]
impl Deployments<'_> {
    /// Returns the drift of the serving version, and of the canary.
    pub async fn drift(&self, user: &Requester, name: &str) -> Result<Page<DriftView>, Problem> {
        let ledger = self.0.ledger(user, Scope::Read)?;
        let key = own_key(&ledger, Namespace::Deployment, name)?;
        let query = StatusQuery::Deployment { key: key.clone(), samples: true };
        let response = status::read(&ledger.cx, query, false).await?;
        response.deployments.first().ok_or_else(|| not_found(&key, ledger.own()))?;
        let mut items = Vec::new();
        for (key, file, sample) in &response.samples {
            items.push(measure(&ledger, key, file, sample).await?);
        }
        Ok(Page { items, next_cursor: None })
    }
}

/// Compares a sample of one version's queries with its baseline.
pub(crate) async fn measure(
    ledger: &UserLedger,
    key: &Key,
    file: &ModelFile,
    sample: &BinCounts,
) -> Result<DriftView, Problem> {
    let version = ledger.cx.worker.serving.routes().version(key, file);
    let model = version_name(key, &file.version, ledger.own());
    let mut view = literal!(DriftView {
        model,
        queries: sample.rows(),
        note: None,
        prediction: None,
        features: Vec::new()
    });
    match &version.slot.details().await?.baseline {
        None => {
            let note = "the training data is unknown: drift needs a version that was registered from a \
                        training while its dataset existed and was readable";
            view.note = Some(note.into());
        }
        Some(_) if view.queries < MIN_QUERIES => {
            view.note = Some(format!("drift needs at least {MIN_QUERIES} queries"))
        }
        Some(baseline) => {
            let mut columns =
                baseline.columns().zip(sample.columns()).map(|(column, counts)| compare(column, counts));
            view.prediction = columns.next();
            view.features = columns.collect();
            view.features.sort_by(|a, b| b.psi.total_cmp(&a.psi));
        }
    }
    Ok(view)
}

fn compare(training: &Distribution, counts: &[u64]) -> ColumnDrift {
    let shares = shares(training.counts()).into_iter().zip(shares(counts));
    let bins = training.labels().into_iter().zip(shares);
    let bins = bins.map(|(label, (training, recent))| literal!(DriftBin { label, training, recent }));
    literal!(ColumnDrift {
        name: training.name().into(),
        psi: training.stability_index(counts),
        bins: bins.filter(|bin| bin.training > 0.0 || bin.recent > 0.0).collect(),
    })
}

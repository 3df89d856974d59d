//! linfa's side of the comparison. `linfa-peer CASE DIRECTORY OUTPUT` fits a case on raw doubles, prints one line of
//! JSON and writes the model's predictions for the evaluation rows to the file OUTPUT.

use std::{env, error::Error, fs, io, path::Path, time::Instant};

use linfa::{
    Dataset,
    traits::{Fit, Predict},
};
use linfa_bayes::{GaussianNb, NaiveBayes};
use linfa_linear::LinearRegression;
use linfa_logistic::LogisticRegression;
use ndarray::{Array1, Array2};

fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = env::args().skip(1).collect();
    let [case, directory, out] = &arguments[..] else {
        return Err("usage: linfa-peer CASE DIRECTORY OUTPUT".into());
    };
    let directory = Path::new(directory);
    let (seconds, peak, predictions) = match case.as_str() {
        "gaussian_nb" => {
            let (x, y) = read(&directory.join("binary"), "train")?;
            let rows = Dataset::new(x, y.mapv(|y| y as usize));
            let start = Instant::now();
            let model = GaussianNb::params().var_smoothing(1e-9).fit(&rows)?;
            let seconds = start.elapsed().as_secs_f64();
            let peak = peak_mib();
            let (test_x, _) = read(&directory.join("binary"), "judge")?;
            let (p, classes) = model.predict_proba(test_x.view());
            let second = classes.iter().position(|class| **class == 1).ok_or("the model has no class 1")?;
            (seconds, peak, p.column(second).to_vec())
        }
        "logistic" => {
            let (x, y) = read(&directory.join("binary"), "train")?;
            let rows = Dataset::new(x, y.mapv(|y| y as usize));
            let start = Instant::now();
            let model = LogisticRegression::default().alpha(1.0).max_iterations(100).fit(&rows)?;
            let seconds = start.elapsed().as_secs_f64();
            let peak = peak_mib();
            // The probabilities are those of the class that the model treats as positive.
            let positive = model.labels().pos.class == 1;
            let p = model.predict_probabilities(rows.records());
            (seconds, peak, p.mapv(|p| if positive { p } else { 1.0 - p }).to_vec())
        }
        "ridge" => {
            let (x, y) = read(&directory.join("regression"), "train")?;
            let rows = Dataset::new(x, y);
            let start = Instant::now();
            let model = LinearRegression::new().fit(&rows)?;
            let seconds = start.elapsed().as_secs_f64();
            let peak = peak_mib();
            let (test_x, _) = read(&directory.join("regression"), "judge")?;
            (seconds, peak, model.predict(&test_x).to_vec())
        }
        _ => return Err(format!("case '{case}' is not implemented for linfa").into()),
    };
    fs::write(out, predictions.into_iter().flat_map(f64::to_le_bytes).collect::<Vec<u8>>())?;
    println!("{{\"seconds\": {seconds}, \"peak_mib\": {peak}}}");
    Ok(())
}

/// Reads raw doubles: the features in row-major order, and the targets.
fn read(directory: &Path, part: &str) -> Result<(Array2<f64>, Array1<f64>), Box<dyn Error>> {
    let numbers = |name: String| -> io::Result<Vec<f64>> {
        let bytes = fs::read(directory.join(name))?;
        Ok(bytes.as_chunks().0.iter().map(|bytes| f64::from_le_bytes(*bytes)).collect())
    };
    let x = numbers(format!("{part}_x.f64"))?;
    let y = numbers(format!("{part}_y.f64"))?;
    Ok((Array2::from_shape_vec((y.len(), x.len() / y.len()), x)?, y.into()))
}

/// Returns the process's peak resident set size in MiB.
fn peak_mib() -> f64 {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let kib = status
        .lines()
        .find_map(|line| line.strip_prefix("VmHWM:"))
        .map(|kib| kib.trim().trim_end_matches(" kB"));
    kib.and_then(|kib| kib.parse::<f64>().ok()).map_or(0.0, |kib| kib / 1024.0)
}

//! The Rust blocks of the README and the manual, with the names that they assume. These are the stable API.
#![allow(dead_code, unused_variables, clippy::print_stdout, reason = "the blocks are compiled, and not run")]

type Outcome = Result<(), Box<dyn std::error::Error>>;

mod readme {
    use dml_compute::{Error, NewModel, Table, TrainedModel, Trainer, TrainingRequest};

    #[derive(serde::Serialize)]
    struct Penguin {
        bill_length_mm: f64,
        body_mass_g: f64,
    }

    fn main() -> Result<(), Error> {
        let forest = NewModel::new("random_forest").param("max_depth", 6);
        let request =
            TrainingRequest::for_target("species").features(["bill_length_mm", "body_mass_g"]).model(forest);
        Trainer::new(&request).train("data/penguins.csv")?.save("penguins.dml")?;

        let rows = Table::from_rows([Penguin { bill_length_mm: 49.0, body_mass_g: 5600.0 }]);
        assert_eq!(TrainedModel::load("penguins.dml")?.predict(rows)?.labels()?, ["Gentoo"]);
        Ok(())
    }
}

async fn libraries(
    train: linfa::Dataset<f64, f64, ndarray::Ix1>,
    test: linfa::Dataset<f64, f64, ndarray::Ix1>,
) -> Outcome {
    use dml::{Client, Cluster, cluster, estimators::Regressor};
    use linfa::{metrics::SingleTargetRegression, traits::Fit};

    use dml_compute::{Metric, NewModel, Table, TrainedModel, Trainer, TrainingRequest};

    let request = TrainingRequest::for_target("species")
        .features(["bill_length_mm", "body_mass_g"])
        .model(NewModel::new("random_forest").param("max_depth", 6))
        .model("logistic")
        .folds(5);
    let model = Trainer::new(&request).train("data/penguins.csv")?;
    model.save("penguins.dml")?;

    println!("{:?}", model.score(Metric::Accuracy));
    for note in model.notes() {
        println!("{note}");
    }

    #[derive(serde::Serialize)]
    struct Penguin {
        bill_length_mm: f64,
        body_mass_g: f64,
    }

    let model = TrainedModel::load("penguins.dml")?;
    let rows = Table::from_rows([Penguin { bill_length_mm: 49.0, body_mass_g: 5600.0 }]);
    let predictions = model.predict(rows)?;
    assert_eq!(predictions.labels()?, ["Gentoo"]);

    let model = Regressor::new("gradient_boosting").fit(&train)?;
    let r2 = model.predict(&test)?.r2(&test)?;

    let cluster = Cluster::start(cluster::Options::default())?;
    let model = cluster.client().train_file("data/penguins.csv", &request).await?;
    cluster.stop().await;

    let client = Client::http("http://a:7300,http://b:7300")?;
    Ok(())
}

mod custom_learners {
    use dml::{
        Registry, Task, Trainer, TrainingRequest,
        compute::{
            Algorithm, Domain, FitMemory, FitSize, Param,
            learners::gaussian_nb::GaussianNb as NearestCentroid,
        },
        core::Params,
    };

    fn train(request: TrainingRequest) -> super::Outcome {
        let mut registry = Registry::default();
        registry.add(NearestCentroid)?;
        let model = Trainer::new(&request).registry(registry).train("data/penguins.csv")?;
        Ok(())
    }

    fn kind() -> Algorithm {
        let k = Param {
            name: "k",
            about: "the number of neighbors",
            domain: Domain::Int { default: 5, min: 1, max: 100 },
        };
        Algorithm {
            params: vec![k],
            ..Algorithm::new("vote", "the majority of the nearest rows", [Task::Classification])
        }
    }

    trait Learner {
        fn memory(&self, _: &Params, size: &FitSize) -> FitMemory {
            // `Fit::all_rows` holds every block and their concatenation.
            let table = size.block_bytes().saturating_mul(size.shape.chunks as u64);
            FitMemory::new(table.saturating_mul(2), 8 * size.width as u64)
        }
    }
}

mod embedding {
    use axum::Router;
    use dml::{
        Db, Peer, Registry, Worker,
        compute::{Engine, learners::gaussian_nb::GaussianNb},
        net::{link::Link, worker},
        workflows::{Step, StepContext, StepError},
    };

    type NearestRow = GaussianNb;

    struct Completeness;

    #[async_trait::async_trait]
    impl Step for Completeness {
        const NAME: &'static str = "completeness";
        type Arguments = ();
        type Outputs = ();

        async fn run(&self, (): (), _: &StepContext) -> Result<(), StepError> {
            Ok(())
        }
    }

    fn main() -> std::process::ExitCode {
        let mut registry = dml::Registry::default();
        registry.add(NearestRow::default()).expect("the name is free");
        dml::Program::new().registry(registry).step(Completeness).run_dml() // or run_worker, or run_db
    }

    fn nodes() -> super::Outcome {
        let link = Link::new([Peer::http("http://db:7301")?]);
        let worker = Worker::new(link, Engine::new(Registry::default()), worker::Options::default());
        let app = Router::new().nest("/ml", worker.router());
        tokio::spawn(async move { worker.run().await });

        let db = Db::open("data-directory")?;
        let link = Link::new([Peer::router(db.router())]);
        Ok(())
    }
}

//! Naive Bayes classifiers.

pub mod bernoulli_nb;
#[doc(hidden)]
pub mod counts;
pub mod gaussian_nb;
pub mod multinomial_nb;

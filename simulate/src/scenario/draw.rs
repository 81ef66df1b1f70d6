//! [`Draw`]: a number or duration that may be random.

use std::time::Duration;

use rand::{Rng, RngExt};
use serde::de::Error as _;
use serde::{Deserialize, Deserializer};

/// A probability distribution. Durations are in seconds.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Draw {
    /// A constant.
    Constant(f64),
    /// Exponential, with this mean.
    Exponential(f64),
    /// Uniform between two numbers.
    Uniform(f64, f64),
    /// Log-normal, with this median and this standard deviation of the logarithm.
    LogNormal(f64, f64),
    /// Pareto, with this minimum and shape exponent. The variance is infinite for exponents up to 2.
    Pareto(f64, f64),
}

/// Why a text does not describe a distribution.
#[derive(Debug, thiserror::Error)]
enum DrawError {
    #[error("expected a number above zero, found `{text}`")]
    NotPositive { text: String },
    #[error("expected the smaller one first, found `{text}`")]
    ReversedBounds { text: String },
    #[error(
        "expected one value, or `exponential MEAN`, `uniform LEAST MOST`, `lognormal MEDIAN DEVIATION` or `pareto LEAST EXPONENT`, found `{text}`"
    )]
    UnknownDistribution { text: String },
    #[error("expected a number, found `{text}`")]
    InvalidNumber { text: String },
    #[error(transparent)]
    Duration(#[from] mesos_api::duration::DurationError),
}

impl Draw {
    /// Samples a number.
    pub fn draw(&self, rng: &mut impl Rng) -> f64 {
        // In (0, 1], so that its logarithm is finite.
        let mut unit = || 1.0 - rng.random::<f64>();
        match *self {
            Draw::Constant(value) => value,
            Draw::Exponential(mean) => -mean * unit().ln(),
            Draw::Uniform(least, most) => least + (most - least) * (1.0 - unit()),
            Draw::LogNormal(median, deviation) => {
                let normal = (-2.0 * unit().ln()).sqrt() * (std::f64::consts::TAU * unit()).cos();
                median * (deviation * normal).exp()
            }
            Draw::Pareto(least, exponent) => least * unit().powf(-1.0 / exponent),
        }
    }

    /// Samples a duration.
    pub fn duration(&self, rng: &mut impl Rng) -> Duration {
        seconds(self.draw(rng))
    }

    fn parse(text: &str, value: fn(&str) -> Result<f64, DrawError>) -> Result<Draw, DrawError> {
        let words: Vec<&str> = text.split_whitespace().collect();
        let number = |text: &str| {
            let number = text.parse::<f64>().ok().filter(|it| it.is_finite() && *it > 0.0);
            number.ok_or_else(|| DrawError::NotPositive { text: text.to_owned() })
        };
        match words[..] {
            [only] => Ok(Draw::Constant(value(only)?)),
            ["exponential", mean] => Ok(Draw::Exponential(value(mean)?)),
            ["uniform", least, most] => match (value(least)?, value(most)?) {
                (least, most) if least <= most => Ok(Draw::Uniform(least, most)),
                _ => Err(DrawError::ReversedBounds { text: text.to_owned() }),
            },
            ["lognormal", median, deviation] => Ok(Draw::LogNormal(value(median)?, number(deviation)?)),
            ["pareto", least, exponent] => Ok(Draw::Pareto(value(least)?, number(exponent)?)),
            _ => Err(DrawError::UnknownDistribution { text: text.to_owned() }),
        }
    }
}

/// Converts seconds to a `Duration`, clamped to between 0 and 100 years.
pub fn seconds(seconds: f64) -> Duration {
    const MOST: f64 = 100.0 * 365.0 * 86_400.0;
    Duration::from_secs_f64(if seconds > 0.0 { seconds.min(MOST) } else { 0.0 })
}

/// A count, such as `10` or `"uniform 1 20"`.
pub(super) fn count<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Draw, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged, expecting = "expected a number such as 10, or a text such as \"uniform 1 20\"")]
    enum Count {
        Number(u32),
        Text(String),
    }
    let value = |text: &str| {
        let number = text.parse::<f64>().ok().filter(|it| it.is_finite() && *it >= 0.0);
        number.ok_or_else(|| DrawError::InvalidNumber { text: text.to_owned() })
    };
    match Count::deserialize(deserializer)? {
        Count::Number(0) => Err(D::Error::custom("expected at least 1, found 0")),
        Count::Number(number) => Ok(Draw::Constant(number.into())),
        Count::Text(text) => Draw::parse(&text, value).map_err(D::Error::custom),
    }
}

fn duration_text<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    String::deserialize(deserializer)
        .map_err(|_| D::Error::custom("expected a duration with a unit, in quotes, such as \"60secs\""))
}

/// A duration, such as `"5mins"` or `"exponential 5mins"`.
pub(super) fn duration<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Draw, D::Error> {
    let value =
        |text: &str| mesos_api::duration::parse(text).map(|it| it.as_secs_f64()).map_err(DrawError::from);
    let text = duration_text(deserializer)?;
    Draw::parse(&text, value).map_err(D::Error::custom)
}

/// A fixed duration, such as `"5mins"`.
pub(super) fn span<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Duration, D::Error> {
    mesos_api::duration::parse(&duration_text(deserializer)?).map_err(D::Error::custom)
}

/// Like [`span`], for a field that may be absent.
pub(super) fn some_span<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Duration>, D::Error> {
    span(deserializer).map(Some)
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;
    use rand_xoshiro::Xoshiro256PlusPlus;

    use super::*;

    #[test]
    fn the_sample_mean_matches_the_distribution() {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(1);
        let cases = [
            (Draw::Constant(3.0), 3.0),
            (Draw::Exponential(2.0), 2.0),
            (Draw::Uniform(1.0, 4.0), 2.5),
            // The mean of a lognormal distribution is its median times e^(σ²/2).
            (Draw::LogNormal(2.0, 0.5), 2.0 * 0.125f64.exp()),
            // The mean of a Pareto distribution is its minimum times α / (α − 1).
            (Draw::Pareto(1.0, 3.0), 1.5),
        ];
        for (draw, mean) in cases {
            let n = 200_000;
            let sum: f64 = (0..n).map(|_| draw.draw(&mut rng)).sum();
            // Standard deviations are 2 at most, so this is more than four standard errors.
            assert!((sum / f64::from(n) - mean).abs() < 0.02, "{draw:?}: {}", sum / f64::from(n));
        }
    }

    #[test]
    fn out_of_range_durations_are_clamped() {
        assert_eq!(seconds(-1.0), Duration::ZERO);
        assert_eq!(seconds(f64::NAN), Duration::ZERO);
        assert!(seconds(f64::INFINITY) < Duration::from_secs(4_000_000_000));
    }
}

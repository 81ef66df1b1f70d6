//! Computes π and its standard error from a count of points.

use std::fmt;

/// An estimate of π from the fraction of random points inside the quarter circle.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Estimate {
    /// Points inside the quarter circle.
    pub inside: u64,
    /// Total number of points.
    pub points: u64,
}

impl Estimate {
    /// Returns four times the fraction of points inside, or NaN if there are no points.
    pub fn pi(&self) -> f64 {
        4.0 * self.share()
    }

    /// Returns the standard error of [`pi`](Self::pi). The number of points inside is binomially distributed,
    /// so the variance of the fraction is p(1 − p)/n.
    pub fn standard_error(&self) -> f64 {
        // If all points fall on one side, the formula would claim an exact result. Count half a point on the other side.
        let half_point = 0.5 / self.points as f64;
        let share = self.share().max(half_point).min(1.0 - half_point);
        4.0 * (share * (1.0 - share) / self.points as f64).sqrt()
    }

    fn share(&self) -> f64 {
        self.inside as f64 / self.points as f64
    }

    /// Decimals to print: two digits of the error, at least five.
    fn decimals(&self) -> usize {
        let error = self.standard_error();
        if error > 0.0 && error.is_finite() {
            (1.0 - error.log10().floor()).clamp(5.0, 12.0) as usize
        } else {
            5
        }
    }
}

/// `3.14159 ± 0.00026`
impl fmt::Display for Estimate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let decimals = self.decimals();
        write!(f, "{:.decimals$} ± {:.decimals$}", self.pi(), self.standard_error())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn forty_million_points_give_three_decimals() {
        let estimate = Estimate { inside: 31_415_926, points: 40_000_000 };
        assert_eq!(estimate.to_string(), "3.14159 ± 0.00026");
    }

    #[test]
    fn more_points_more_decimals() {
        let estimate = Estimate { inside: 785_398_163_397, points: 1_000_000_000_000 };
        assert_eq!(estimate.to_string(), "3.1415927 ± 0.0000016");
    }

    #[test]
    fn points_on_one_side_give_no_exact_estimate() {
        assert_eq!(Estimate { inside: 1, points: 1 }.to_string(), "4.00000 ± 2.00000");
        assert_eq!(Estimate { inside: 0, points: 7 }.to_string(), "0.00000 ± 0.38936");
    }
}

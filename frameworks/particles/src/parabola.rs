//! The trajectory of one particle, a parabola, and where it lands.

use serde::{Deserialize, Serialize};

/// The coefficients of y = a·x² + b·x + c, all finite.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct Parabola {
    /// The coefficient of x².
    pub a: f64,
    /// The coefficient of x.
    pub b: f64,
    /// The height at the origin.
    pub c: f64,
}

/// The side of the origin on which a particle lands.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Side {
    /// At a negative x.
    Left,
    /// At a positive x, or at the origin itself.
    Right,
    /// The particle never lands: there is no real root.
    Never,
}

/// Why a line is not a parabola.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MalformedLine {
    /// Not UTF-8.
    #[error("not text")]
    NotText,
    /// More or fewer than three fields.
    #[error("{found} fields instead of the three of `a,b,c`")]
    Fields {
        /// The number of fields.
        found: usize,
    },
    /// A field that is not a number.
    #[error("`{field}` is not a number")]
    Number {
        /// The field, truncated if long.
        field: String,
    },
    /// Infinity, not-a-number, or a number too large for a double.
    #[error("`{field}` is not finite")]
    Infinite {
        /// The field, truncated if long.
        field: String,
    },
    /// Longer than any line of three numbers.
    #[error("longer than {limit} bytes")]
    TooLong {
        /// The length of the longest valid line.
        limit: usize,
    },
}

impl Parabola {
    /// Parses `a,b,c`, also as spreadsheets save it: with semicolons or tabs, quotes, and a byte order mark. Whitespace around
    /// the numbers is allowed.
    ///
    /// # Errors
    ///
    /// Returns `MalformedLine` unless the line is three finite numbers in UTF-8.
    pub fn parse(line: &[u8]) -> Result<Parabola, MalformedLine> {
        let line = std::str::from_utf8(line).map_err(|_| MalformedLine::NotText)?;
        let line = line.trim_start_matches('\u{feff}');
        let divides = |separator: &char| line.trim().matches(*separator).count() == 2;
        let separator = [',', ';', '\t'].into_iter().find(divides).unwrap_or(',');
        let mut fields = line.trim().split(separator).map(|field| field.trim().trim_matches('"'));
        match (fields.next(), fields.next(), fields.next(), fields.next()) {
            (Some(a), Some(b), Some(c), None) => Ok(Parabola { a: number(a)?, b: number(b)?, c: number(c)? }),
            _ => Err(MalformedLine::Fields { found: line.split(separator).count() }),
        }
    }

    /// The side of the larger root. Exact for all finite coefficients: rounding never changes the answer.
    pub fn side(&self) -> Side {
        let Parabola { a, b, c } = *self;
        if a == 0.0 {
            return match (b == 0.0, c == 0.0) {
                (true, _) => Side::Never,
                (false, true) => Side::Right,
                (false, false) => right_if((b < 0.0) == (c > 0.0)),
            };
        }
        // One root is zero, or the product of the roots, c/a, is negative and they are on different sides. In both cases
        // the larger root is not left of the origin.
        if c == 0.0 || (a < 0.0) != (c < 0.0) {
            return Side::Right;
        }
        // If there are roots, both are on the side of their sum, −b/a.
        match b != 0.0 && square_reaches(b, a, c) {
            true => right_if((a < 0.0) != (b < 0.0)),
            false => Side::Never,
        }
    }

    /// The larger or the only root; `None` if there is no root.
    ///
    /// Its sign agrees with [`side`](Self::side). It is infinite if it is too large for a double.
    pub fn landing(&self) -> Option<f64> {
        let root = match self.side() {
            Side::Never => return None,
            Side::Left => self.larger_root().min(-f64::MIN_POSITIVE),
            Side::Right => self.larger_root().max(0.0),
        };
        Some(root)
    }

    /// Returns both roots in ascending order, or `None` if there is none. A single root is returned twice.
    pub fn roots(&self) -> Option<(f64, f64)> {
        let landing = self.landing()?;
        let other = match self.a == 0.0 {
            true => landing,
            false => {
                let (one, two) = self.quadratic_roots();
                one.min(two)
            }
        };
        Some((other.min(landing), landing))
    }

    fn larger_root(&self) -> f64 {
        if self.a == 0.0 {
            return -self.c / self.b;
        }
        let (one, two) = self.quadratic_roots();
        one.max(two)
    }

    /// Computes one root by adding b and the square root of the discriminant with matching signs, which
    /// avoids catastrophic cancellation. The other root follows from the product of the roots, c/a.
    fn quadratic_roots(&self) -> (f64, f64) {
        // Scaling by a power of two leaves the roots unchanged and keeps the squares from overflowing.
        let largest = self.a.abs().max(self.b.abs()).max(self.c.abs());
        let scale = power_of_two(-exponent(largest).clamp(-1000, 1000));
        let (a, b, c) = (self.a * scale, self.b * scale, self.c * scale);
        let q = -0.5 * (b + discriminant(a, b, c).max(0.0).sqrt().copysign(b));
        if q == 0.0 { (0.0, 0.0) } else { (q / a, c / q) }
    }
}

fn right_if(condition: bool) -> Side {
    if condition { Side::Right } else { Side::Left }
}

fn number(field: &str) -> Result<f64, MalformedLine> {
    // Spreadsheets begin a CSV file with a byte order mark.
    let field = field.trim_start_matches('\u{feff}').trim();
    let shortened = || field.chars().take(40).collect::<String>();
    match field.parse::<f64>() {
        Ok(value) if value.is_finite() => Ok(value),
        Ok(_) => Err(MalformedLine::Infinite { field: shortened() }),
        Err(_) => Err(MalformedLine::Number { field: shortened() }),
    }
}

/// b² − 4ac, corrected by the rounding errors of both products (Kahan: On the Cost of Floating-Point
/// Computation Without Extra-Precise Arithmetic, 2004).
fn discriminant(a: f64, b: f64, c: f64) -> f64 {
    let (square, product) = (b * b, 4.0 * a * c);
    let difference = square - product;
    if 3.0 * difference.abs() >= square + product.abs() {
        return difference;
    }
    difference + (b.mul_add(b, -square) - (4.0 * a).mul_add(c, -product))
}

/// Whether b² ≥ 4ac, without rounding errors, for non-zero numbers with ac > 0.
fn square_reaches(b: f64, a: f64, c: f64) -> bool {
    let ((b, b_exponent), (a, a_exponent), (c, c_exponent)) = (split(b), split(a), split(c));
    // The products of two mantissas are in 1..4, so a difference of two exponents decides.
    let ahead = 2 * b_exponent - (a_exponent + c_exponent + 2);
    if ahead.abs() >= 2 {
        return ahead > 0;
    }
    let square = b * b;
    let product = a * c;
    let square_error = b.mul_add(b, -square);
    let product_error = a.mul_add(c, -product);
    let scale = power_of_two(ahead);
    // Rounding is monotonic, so unequal products decide. If they are equal, compare their rounding errors.
    match (square * scale).total_cmp(&product) {
        std::cmp::Ordering::Equal => square_error * scale >= product_error,
        order => order.is_gt(),
    }
}

/// |x| as a mantissa in 1..2 and a power of two.
fn split(x: f64) -> (f64, i32) {
    let exponent = exponent(x.abs());
    // In two steps: the smallest numbers need 2^1074, which is too large for a double.
    let half = -exponent / 2;
    (x.abs() * power_of_two(half) * power_of_two(-exponent - half), exponent)
}

/// The e with 2^e ≤ x < 2^(e+1), for a positive finite x.
fn exponent(x: f64) -> i32 {
    let bits = x.to_bits();
    match (bits >> 52) as i32 {
        0 => -1011 - bits.leading_zeros() as i32,
        biased => biased - 1023,
    }
}

/// 2^e for e in −1022..=1023.
fn power_of_two(e: i32) -> f64 {
    f64::from_bits(((e + 1023) as u64) << 52)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn parabola(a: f64, b: f64, c: f64) -> Parabola {
        Parabola { a, b, c }
    }

    #[test]
    fn the_larger_root_decides() {
        for (a, b, c, side, landing) in [
            (1.0, -3.0, 2.0, Side::Right, Some(2.0)),
            (-1.0, 3.0, -2.0, Side::Right, Some(2.0)),
            (1.0, 3.0, 2.0, Side::Left, Some(-1.0)),
            (1.0, 0.0, -4.0, Side::Right, Some(2.0)),
            (1.0, 0.0, 1.0, Side::Never, None),
            (1.0, 2.0, 1.0, Side::Left, Some(-1.0)),
            (1.0, 2.0, 0.0, Side::Right, Some(0.0)),
            (-2.0, 0.0, 0.0, Side::Right, Some(0.0)),
            (0.0, 2.0, -4.0, Side::Right, Some(2.0)),
            (0.0, 2.0, 4.0, Side::Left, Some(-2.0)),
            (0.0, -2.0, 0.0, Side::Right, Some(0.0)),
            (0.0, 0.0, 1.0, Side::Never, None),
            (0.0, 0.0, 0.0, Side::Never, None),
            (-0.0, 1.0, -0.0, Side::Right, Some(0.0)),
        ] {
            let it = parabola(a, b, c);
            assert_eq!(it.side(), side, "{it:?}");
            assert_eq!(it.landing(), landing, "{it:?}");
        }
    }

    #[test]
    fn roots_are_accurate_where_digits_could_cancel() {
        // The roots are near −1e8 and −1e−8. The textbook formula loses all digits of the second.
        for it in [parabola(1.0, 1e8, 1.0), parabola(1e-8, 1.0, 1e-8)] {
            assert!((it.landing().unwrap() / -1e-8 - 1.0).abs() < 1e-15, "{it:?}");
        }
        // Kahan's example: the discriminant is 4, the difference of products over 10^15.
        let it = parabola(94906265.625, -2.0 * 94906267.0, 94906268.375);
        let (smaller, larger) = it.roots().unwrap();
        assert!(
            (larger - 1.000000028975958).abs() < 1e-15 && (smaller - 1.0).abs() < 1e-15,
            "{smaller} {larger}"
        );
    }

    #[test]
    fn the_last_bit_decides_whether_there_is_a_root() {
        let b = 1.0 + f64::EPSILON;
        // b² exceeds 1 by 2ε + ε²; 4ac is 1 + 2ε, which is what b² rounds to.
        assert_eq!(parabola(0.25, b, 1.0 + 2.0 * f64::EPSILON).side(), Side::Left);
        assert_eq!(parabola(0.25, b, 1.0 + 3.0 * f64::EPSILON).side(), Side::Never);
        assert_eq!(parabola(1e300, 2e300, 1e300).side(), Side::Left);
        assert_eq!(parabola(5e-324, -1e-323, 5e-324).side(), Side::Right);
        assert_eq!(parabola(5e-324, 5e-324, 5e-324).side(), Side::Never);
    }

    #[test]
    fn the_largest_and_the_smallest_numbers_work() {
        let golden = parabola(1e308, 1e308, -1e308).landing().unwrap();
        assert!((golden - (5f64.sqrt() - 1.0) / 2.0).abs() < 1e-15, "{golden}");
        assert_eq!(parabola(5e-324, 0.0, -5e-324).landing(), Some(1.0));
        assert_eq!(parabola(5e-324, 1e308, 5e-324).side(), Side::Left);
        assert!(parabola(5e-324, 1e308, 5e-324).landing().unwrap() < 0.0);
    }

    #[test]
    fn a_byte_order_mark_is_ignored() {
        assert_eq!(Parabola::parse("\u{feff}-1,2,3".as_bytes()), Parabola::parse(b"-1,2,3"));
    }

    #[test]
    fn malformed_lines_say_why() {
        for (line, why) in [
            ("", "1 fields instead of the three of `a,b,c`"),
            ("1,2", "2 fields instead of the three of `a,b,c`"),
            ("1,2,3,4", "4 fields instead of the three of `a,b,c`"),
            ("1,zwei,3", "`zwei` is not a number"),
            ("1,,3", "`` is not a number"),
            ("1,nan,3", "`nan` is not finite"),
            ("1,2,1e999", "`1e999` is not finite"),
        ] {
            assert_eq!(Parabola::parse(line.as_bytes()).unwrap_err().to_string(), why, "{line}");
        }
        assert_eq!(Parabola::parse(b"\xff,1,2"), Err(MalformedLine::NotText));
        assert_eq!(Parabola::parse(b" 1 ,\t-2.5e0, +3\r"), Ok(parabola(1.0, -2.5, 3.0)));
    }

    proptest! {
        #[test]
        fn the_larger_root_is_found(
            a in prop_oneof![-9i32..=-1, 1i32..=9], r in -1000i32..=1000, s in -1000i32..=1000
        ) {
            let (a, r, s) = (f64::from(a), f64::from(r), f64::from(s));
            let it = parabola(a, -a * (r + s), a * r * s);
            let larger = r.max(s);
            prop_assert_eq!(it.side(), if larger < 0.0 { Side::Left } else { Side::Right });
            let landing = it.landing().unwrap();
            prop_assert!((landing - larger).abs() <= 1e-12 * larger.abs().max(1.0), "{} {}", landing, larger);
        }

        #[test]
        fn integers_agree_with_integer_arithmetic(a in -50i64..=50, b in -200i64..=200, c in -50i64..=50) {
            let it = parabola(a as f64, b as f64, c as f64);
            let real = if a == 0 { b != 0 } else { b * b >= 4 * a * c };
            prop_assert_eq!(it.side() != Side::Never, real);
        }

        #[test]
        fn side_and_landing_agree_for_all_finite_numbers(a: f64, b: f64, c: f64) {
            prop_assume!(a.is_finite() && b.is_finite() && c.is_finite());
            let it = parabola(a, b, c);
            match (it.side(), it.landing()) {
                (Side::Left, Some(x)) => prop_assert!(x < 0.0),
                (Side::Right, Some(x)) => prop_assert!(x >= 0.0),
                (Side::Never, None) => {}
                other => prop_assert!(false, "{:?}", other),
            }
        }

        #[test]
        fn scaling_by_a_power_of_two_changes_nothing(a in -9.0f64..9.0, b in -9.0f64..9.0, c in -9.0f64..9.0, e in -900i32..900) {
            let (it, k) = (parabola(a, b, c), power_of_two(e));
            prop_assume!([a, b, c].iter().all(|x| x.abs() > 1e-9));
            let scaled = parabola(a * k, b * k, c * k);
            prop_assert_eq!(scaled.side(), it.side());
            prop_assert_eq!(scaled.landing(), it.landing());
        }
    }
}

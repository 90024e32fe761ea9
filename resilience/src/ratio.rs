//! Exact comparisons of counts with a configured ratio.
//!
//! # Design
//!
//! A ratio such as 0.07 is stored as the nearest `f64`, and multiplying by it magnifies that error:
//! `0.07 * 100.0` exceeds 7. A quotient of two integers is rounded in the same way as the ratio, so
//! `7.0 / 100.0` equals 0.07. Every comparison with a ratio therefore divides.

/// Returns whether `count` is at least `ratio` of `total`. Returns `false` if both are zero.
#[inline]
pub(crate) fn reaches(count: u32, total: u32, ratio: f64) -> bool {
    f64::from(count) / f64::from(total) >= ratio
}

/// Returns the largest integer that is at most `ratio` of the integer `total`.
pub(crate) fn floor_of(ratio: f64, total: f64) -> f64 {
    let nearest = (ratio * total).round();
    if nearest / total > ratio {
        nearest - 1.0
    } else {
        nearest
    }
}

/// Returns the smallest integer that is at least `ratio` of the integer `total`.
pub(crate) fn ceil_of(ratio: f64, total: f64) -> f64 {
    let nearest = (ratio * total).round();
    if nearest / total < ratio {
        nearest + 1.0
    } else {
        nearest
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn results_match_integer_arithmetic() {
        for denominator in [3_u32, 7, 100, 1_000] {
            for numerator in 0..=denominator {
                let ratio = f64::from(numerator) / f64::from(denominator);
                for total in (1..=100).chain([300, 512, 1_000, 1_000_000]) {
                    let product = numerator * total;
                    let floor = product / denominator;
                    let ceil = product.div_ceil(denominator);
                    let case = (numerator, denominator, total);
                    assert_eq!(floor_of(ratio, total.into()) as u32, floor, "{case:?}");
                    assert_eq!(ceil_of(ratio, total.into()) as u32, ceil, "{case:?}");
                    assert!(reaches(ceil, total, ratio), "{case:?}");
                    assert!(ceil == 0 || !reaches(ceil - 1, total, ratio), "{case:?}");
                }
            }
        }
    }
}

//! Delta debugging: shrinking a failing input to a minimal one.

/// Returns a minimal subsequence of `items` for which `fails` still returns `true`. Removes halves
/// first, then smaller chunks, and finally single items (Zeller's ddmin, complements only).
///
/// ```
/// let needed = greenroom_sim::shrink(&[1, 2, 3, 4], |items| items.contains(&3));
/// assert_eq!(needed, [3]);
/// ```
pub fn shrink<T: Clone>(items: &[T], mut fails: impl FnMut(&[T]) -> bool) -> Vec<T> {
    let mut remaining = items.to_vec();
    let mut chunk_size = remaining.len().div_ceil(2);
    while chunk_size > 0 && !remaining.is_empty() {
        let mut start = 0;
        let mut has_shrunk = false;
        while start < remaining.len() {
            let mut candidate = remaining.clone();
            candidate.drain(start..remaining.len().min(start + chunk_size));

            if fails(&candidate) {
                remaining = candidate;
                has_shrunk = true;
            } else {
                start += chunk_size;
            }
        }

        // Repeat the single-item pass after a removal, which may have made earlier items redundant.
        if chunk_size > 1 || !has_shrunk {
            chunk_size /= 2;
        }
    }

    remaining
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn shrinks_to_exactly_the_needed_items(
            count in 0..40_u32,
            needed in proptest::collection::btree_set(0..40_u32, 0..4),
        ) {
            let items: Vec<_> = (0..count).collect();
            prop_assume!(needed.iter().all(|item| *item < count));
            let remaining =
                shrink(&items, |remaining| needed.iter().all(|item| remaining.contains(item)));
            prop_assert_eq!(remaining, needed.into_iter().collect::<Vec<_>>());
        }
    }

    #[test]
    fn shrinking_takes_few_runs() {
        let items: Vec<_> = (0..64).collect();
        let mut runs = 0;
        let remaining = shrink(&items, |remaining| {
            runs += 1;
            remaining.contains(&11) && remaining.contains(&47)
        });
        assert_eq!(remaining, [11, 47]);
        assert!(runs < 50, "{runs}");
    }
}

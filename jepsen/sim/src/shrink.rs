//! Minimizes the set of faults that causes a failure, by delta debugging (Zeller and Hildebrandt,
//! 2002).

/// The maximum number of runs used to shrink one failure.
const ATTEMPTS_MAX: usize = 60;

/// Tries omitting all faults, then halves, quarters and so on, and keeps each omission with which
/// the run still fails. `fails` runs the simulation with the given faults; if the run fails, it
/// returns the faults injected before the failure.
pub(crate) fn shrink<T: Clone>(
    mut faults: Vec<T>,
    mut fails: impl FnMut(&[T]) -> Option<Vec<T>>,
) -> Vec<T> {
    let mut from = 0;
    let mut count = faults.len();
    for _ in 0..ATTEMPTS_MAX {
        if from >= faults.len() {
            if count <= 1 || faults.is_empty() {
                break;
            }
            from = 0;
            count = count.min(faults.len()).div_ceil(2);
        }
        let candidate = [&faults[..from], faults.get(from + count..).unwrap_or_default()].concat();
        match fails(&candidate) {
            Some(fewer) => faults = fewer,
            None => from += count,
        }
    }
    faults
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shrinking_keeps_only_the_faults_needed_to_reproduce() {
        for needed in [&[][..], &[0], &[99], &[17, 18], &[3, 50, 97]] {
            let fails = |faults: &[u32]| {
                needed.iter().all(|fault| faults.contains(fault)).then(|| faults.to_vec())
            };
            assert_eq!(shrink((0..100).collect(), fails), needed);
        }
    }

    #[test]
    fn shrinking_stops_after_the_maximum_number_of_attempts() {
        let mut attempts = 0;
        let never_fails = |_: &[u32]| {
            attempts += 1;
            None
        };
        assert_eq!(shrink((0..1000).collect(), never_fails).len(), 1000);
        assert_eq!(attempts, ATTEMPTS_MAX);
    }
}

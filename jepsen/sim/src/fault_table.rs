//! Fault tables, which list the weight, name and description of each fault.

use rand::RngExt;
use rand::rngs::StdRng;

/// Generates a `Fault` enum from a table with rows of the form
/// `Variant = weight "name" "description";`.
#[macro_export]
macro_rules! faults {
    ($($fault:ident = $weight:literal $name:literal $about:literal;)*) => {
        /// A kind of fault that the simulation can inject.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Fault { $(#[doc = $about] $fault,)* }

        impl Fault {
            /// Returns the name of the fault.
            pub const fn name(self) -> &'static str {
                match self { $(Self::$fault => $name,)* }
            }

            /// Returns the fault to inject with `engine`. `sled` does not use the faulty disk and
            /// would never see an I/O error, so those faults are replaced by a slow disk.
            pub fn with(self, engine: storage::EngineKind) -> Self {
                let fails_a_call = matches!(self, Self::FailedSync | Self::FailedWrite | Self::FailedRead);
                if fails_a_call && engine == storage::EngineKind::Sled { Self::SlowDisk } else { self }
            }

            /// Draws a random fault according to the weights.
            pub fn draw(chance: &mut rand::rngs::StdRng) -> Self {
                $crate::draw_weighted(&[$((Self::$fault, $weight),)*], chance)
            }
        }
    };
}

/// Draws a random item from `table` with a probability proportional to its weight.
pub fn draw_weighted<T: Copy>(table: &[(T, u32)], rng: &mut StdRng) -> T {
    let sum: u32 = table.iter().map(|(_, weight)| weight).sum();
    let mut remainder = rng.random_range(0..sum);
    for (item, weight) in table {
        match remainder.checked_sub(*weight) {
            None => return *item,
            Some(rest) => remainder = rest,
        }
    }
    unreachable!("the drawn value is less than the sum of the weights")
}

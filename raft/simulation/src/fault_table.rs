//! Tables of faults: each with how often it comes, what it is called, and what it does.

use rand::RngExt;
use rand::rngs::StdRng;

/// Makes an enum `Fault` of a table: `Variant = weight "name" "what it does";`.
#[macro_export]
macro_rules! faults {
    ($($fault:ident = $weight:literal $name:literal $about:literal;)*) => {
        /// A kind of fault that the simulation can inject.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Fault { $(#[doc = $about] $fault,)* }

        impl Fault {
            /// What it is called.
            pub const fn name(self) -> &'static str {
                match self { $(Self::$fault => $name,)* }
            }

            /// What happens in its place with an engine: `sled` is not on the faulty disk, whose calls it would never see fail.
            pub fn with(self, engine: storage::EngineKind) -> Self {
                let fails_a_call = matches!(self, Self::FailedSync | Self::FailedWrite | Self::FailedRead);
                if fails_a_call && engine == storage::EngineKind::Sled { Self::SlowDisk } else { self }
            }

            /// The next one.
            pub fn draw(chance: &mut rand::rngs::StdRng) -> Self {
                $crate::draw_weighted(&[$((Self::$fault, $weight),)*], chance)
            }
        }
    };
}

/// One of these, each as often as its weight says in comparison.
pub fn draw_weighted<T: Copy>(table: &[(T, u32)], chance: &mut StdRng) -> T {
    let sum: u32 = table.iter().map(|(_, weight)| weight).sum();
    let mut at = chance.random_range(0..sum);
    for (drawn, weight) in table {
        match at.checked_sub(*weight) {
            None => return *drawn,
            Some(rest) => at = rest,
        }
    }
    unreachable!("the weights were summed up")
}

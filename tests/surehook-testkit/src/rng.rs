//! Seeded random numbers.
#![expect(clippy::disallowed_methods, reason = "it reads the seed that a person gave")]

/// A deterministic splitmix64 generator.
#[derive(Clone, Debug)]
pub struct SeededRng(u64);

impl SeededRng {
    /// Creates a generator from a seed.
    pub fn new(seed: u64) -> Self {
        Self(seed)
    }

    /// Uses `SUREHOOK_SEED` or a random seed, and prints it so that a failure can be reproduced.
    pub fn from_environment() -> Self {
        let given = std::env::var("SUREHOOK_SEED").ok().map(|text| text.parse().expect("SUREHOOK_SEED is a number"));
        let seed = given.unwrap_or_else(fresh_seed);
        println!("SUREHOOK_SEED={seed}");
        Self(seed)
    }

    /// Derives a generator for a concurrent task.
    #[must_use]
    pub fn split(&mut self) -> Self {
        Self(self.next())
    }

    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    /// A number below `sides`.
    pub fn below(&mut self, sides: u64) -> u64 {
        self.next() % sides
    }

    /// True in one of `sides` cases.
    pub fn one_in(&mut self, sides: u64) -> bool {
        self.below(sides) == 0
    }

    /// Picks a random element.
    pub fn pick<'a, T>(&mut self, from: &'a [T]) -> &'a T {
        let at = self.below(from.len() as u64);
        &from[usize::try_from(at).expect("a place in memory")]
    }
}

/// Returns a random seed that is short enough to type.
pub fn fresh_seed() -> u64 {
    let random = uuid::Uuid::new_v4().as_u128() % 1_000_000;
    u64::try_from(random).expect("it is below a million")
}

/// Returns the seeds in `SUREHOOK_SEEDS`, such as `0..300`, `17` or `3,17`, or else `default`.
pub fn selected_seeds(default: &[u64]) -> Vec<u64> {
    let Ok(text) = std::env::var("SUREHOOK_SEEDS") else { return default.to_vec() };
    let number =
        |text: &str| text.parse::<u64>().expect("SUREHOOK_SEEDS is a list such as 3,17, or a range such as 0..300");
    match text.split_once("..") {
        Some((start, end)) => (number(start)..number(end)).collect(),
        None => text.split(',').map(number).collect(),
    }
}

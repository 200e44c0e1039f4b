#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| surehook_fuzz::properties::reflog::check(input));

#![no_main]

libfuzzer_sys::fuzz_target!(
    // libFuzzer's hook would abort on the libraries' panics that become errors. Other panics still end the run.
    init: drop(std::panic::take_hook()),
    |data: &[u8]| driftless_datasets::fuzz::datasets(data)
);

//! The `driftless` program. All of it is in the library, so that nothing is compiled twice.

fn main() -> std::process::ExitCode {
    driftless::main()
}

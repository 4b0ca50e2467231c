//! `driftless-measure throttled`: runs sessions of real processes on slow links and compares them with the planner's
//! estimates.
//!
//! | file | purpose |
//! |---|---|
//! | `args` | command-line options |
//! | `session` | runs one session, with a throttled link for each peer |
//! | `measure` | steps, waits and bytes of the measured periods |
//! | `compare` | the estimate for the same conditions |
//! | `report` | text and JSON output |

mod args;
mod compare;
mod measure;
mod report;
mod session;

use std::path::Path;
use std::sync::atomic::Ordering;

use clap::error::ErrorKind;
use driftless_protocol::method::MethodName;
use driftless_tests::peers::failure::Failure;

pub use args::Arguments;
use compare::Compared;
use session::INTERRUPTED;

/// Whether all methods are as near to their plans as is allowed.
pub fn run(args: &Arguments) -> Result<bool, Failure> {
    if args.period.len() > 1 && args.period.len() != args.methods.len() {
        clap::Error::raw(
            ErrorKind::WrongNumberOfValues,
            "--period takes one number, or one for each of --methods\n",
        )
        .exit();
    }
    // Handle signals so that the temporary folder is removed. The processes and namespaces end with this
    // process anyway.
    for signal in [libc::SIGINT, libc::SIGTERM] {
        // SAFETY: the handler stores into an atomic and does nothing else.
        unsafe { libc::signal(signal, interrupted as *const () as libc::sighandler_t) };
    }
    if !args.json {
        println!("{}", report::HEADER);
    }
    let mut near = true;
    for (index, name) in args.methods.iter().enumerate() {
        let made = tempfile::Builder::new().prefix("driftless-throttled-").tempdir();
        let temporary = made.map_err(Failure::system("a temporary folder"))?;
        let path = args.dir.as_ref().map_or(temporary.path().to_owned(), |dir| dir.join(name.as_str()));
        std::fs::create_dir_all(&path).map_err(Failure::system(path.display().to_string()))?;
        let compared = compared(args, index, *name, &path)?;
        match args.json {
            true => println!("{}", report::object(&compared)),
            false => println!("{}", report::row(&compared)),
        }
        near &= compared.difference().abs() <= args.allowed;
    }
    Ok(near)
}

extern "C" fn interrupted(_: libc::c_int) {
    INTERRUPTED.store(true, Ordering::Relaxed);
}

fn compared(args: &Arguments, index: usize, name: MethodName, path: &Path) -> Result<Compared, Failure> {
    let session = session::run(args, name, args.period_of(index), path)?;
    let measured: Option<Vec<_>> =
        session.events.iter().map(|lines| measure::measure(lines, args.skip, args.slots)).collect();
    let compared = measured.and_then(|peers| {
        Compared::new(name.to_string(), &session.manifest, args.rate, &peers, &session.traffic)
    });
    compared.ok_or_else(|| Failure::setup("the peers reported too few events for a measurement"))
}

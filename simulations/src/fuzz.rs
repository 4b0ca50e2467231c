//! The bodies of this crate's fuzz targets (see `fuzz/`). Each panics if a parser breaks its contract on the given bytes.
//!
//! They live here so that every test run compiles and exercises them.

use crate::commands::sweep::grid::Grid;
use crate::scenario::Scenario;

const PEERS: &str = "name = 'fuzz'\nduration = '250s'\n[[peers]]\nrole = 'voter'\nregion = 'a'\nstep = '1s'\n\
                     [[peers]]\ncount = 2\nrole = 'contributor'\nregion = 'b'\nstep = '1s'\n";

/// A file is refused as a trace and as a latency matrix, or gives faults in the order of their times.
pub fn traces(data: &[u8]) {
    let folder = tempfile::tempdir().expect("a temporary folder");
    std::fs::write(folder.path().join("file.csv"), data).expect("a temporary file");
    for fields in ["trace = 'file.csv'\ntrace-repeat = '100s'", "[network]\nlatency-matrix = 'file.csv'"] {
        let scenario = Scenario::parse(&format!("{PEERS}{fields}")).expect("a valid scenario");
        if let Ok(plan) = scenario.located_at(&folder.path().join("scenario.toml")).plan() {
            assert!(plan.setup.faults.is_sorted_by_key(|(at, _)| *at));
        }
    }
}

/// A sweep is refused, or its first and last runs are each refused or planned. Those that name files are only parsed.
pub fn sweeps(data: &[u8]) {
    let Ok(grid) = Grid::new(&String::from_utf8_lossy(data), &[]) else { return };
    for run in [0, grid.runs - 1] {
        let scenario = grid.text(&grid.values(run)).and_then(|text| Scenario::parse(&text));
        if let Some(scenario) = scenario.ok().filter(|scenario| scenario.input_files().is_empty()) {
            assert!(scenario.plan().iter().all(|plan| !plan.setup.peers.is_empty()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_each_byte_changed(valid: &str, target: fn(&[u8])) {
        for (at, byte) in (0..valid.len()).flat_map(|at| b"0-,\n".map(|byte| (at, byte))) {
            let mut changed = valid.as_bytes().to_vec();
            changed[at] = byte;
            target(&changed);
        }
    }

    #[test]
    fn the_targets_accept_valid_files_with_any_byte_changed() {
        with_each_byte_changed("time,peer,online,up\n10s,0,0,1MB\n1min,1,true,2MB\n", traces);
        with_each_byte_changed(",a,b\na,1,20\nb,20,1\n", traces);
        with_each_byte_changed(&format!("{PEERS}[sweep]\nseed = [1, 2]\npeers.1.count = [1, 3]\n"), sweeps);
    }
}

use driftless_protocol::basics::time::{Span, Time};

use crate::faults::Fault;
use crate::flows::Access;
use crate::scenario::{Plan, Scenario};

const GROUPS: &str = r#"
name = "traces"
duration = "250s"
[[peers]]
role = "voter"
region = "a"
step = "1s"
[[peers]]
count = 2
role = "contributor"
region = "b"
step = "1s"
down = "9MB"
"#;
const TRACE: &str = "trace = \"file.csv\"\n";
const MATRIX: &str = "[network]\nlatency-matrix = \"file.csv\"\n";

/// The plan of the groups with more fields, beside a CSV file.
fn plan(fields: &str, csv: impl AsRef<[u8]>) -> Result<Plan, String> {
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("file.csv"), csv).unwrap();
    let scenario = Scenario::parse(&format!("{GROUPS}{fields}")).unwrap();
    scenario.located_at(&folder.path().join("scenario.toml")).plan().map_err(|error| error.to_string())
}

fn at(seconds: u64) -> Time {
    Time(Span::seconds(seconds).0)
}

#[test]
fn a_trace_repeats_and_an_outage_may_span_two_repetitions() {
    let csv = "# A comment\ntime,peer,online\n80,0,0\n0,0,0\n20s,0,1\n1min, 1, false\n";
    let setup = plan(&format!("{TRACE}trace-repeat = \"100s\""), csv).unwrap().setup;
    assert_eq!([setup.peers[1].start, setup.peers[2].start], [at(20), at(0)]);
    let cut = |peer, down: Option<u64>| Fault::Crash { peer, outputs: 0, down: down.map(Span::seconds) };
    assert_eq!(
        setup.faults,
        [(at(60), cut(2, None)), (at(80), cut(1, Some(40))), (at(180), cut(1, Some(40)))]
    );
}

#[test]
fn empty_cells_keep_their_values_and_a_row_without_a_peer_is_for_the_group() {
    let csv = "time,peer,up,down\n0,,8Mbit,\n10,1,,2MB\n20,1,unlimited,\n30,0,1MB,\n";
    let setup = plan(TRACE, csv).unwrap().setup;
    let first = Access { up: Some(1_000_000), down: Some(9_000_000) };
    assert_eq!([0, 1, 2].map(|peer| setup.peers[peer].access), [Access::default(), first, first]);
    let change = |up| Fault::Bandwidth { peer: 2, access: Access { up, down: Some(2_000_000) } };
    assert_eq!(setup.faults, [(at(10), change(Some(1_000_000))), (at(20), change(None))]);
}

#[test]
fn a_trace_is_read_as_spreadsheets_and_pandas_save_it() {
    let unicode = "\u{feff}time\tpeer\tonline\r\n5\t1\t0\r\n".encode_utf16();
    let unicode: Vec<u8> = unicode.flat_map(u16::to_le_bytes).collect();
    let files: [&[u8]; 5] = [
        b"\xef\xbb\xbf\"# Off, at night\",,,,\r\ntime,peer,online,,\r\n5,1,FALSE,,\r\n,,,,\r\n",
        b"# Z\xfcrich, at night;;\r\ntime;peer;online\r\n5;1;0\r\n",
        b"# At night\rtime,peer,online\r5,1,0",
        b",time,peer,online\n0,5.0,1.0,0.0\n",
        &unicode,
    ];
    for file in files {
        let faults = plan(TRACE, file).unwrap().setup.faults;
        assert_eq!(faults, [(at(5), Fault::Crash { peer: 2, outputs: 0, down: None })]);
    }
}

#[test]
fn a_latency_matrix_has_directions_and_between_overrides_it() {
    let csv = ",b,a,unused\na,70,,1\nb,5ms,0.09s,1\nunused,1,1,1\n";
    let latencies = |fields: &str| {
        let mut world = plan(fields, csv).unwrap().world().unwrap();
        [(0, 1), (2, 0), (1, 2)].map(|(from, to)| world.network().latency(from, to).as_millis())
    };
    assert_eq!(latencies(MATRIX), [70, 90, 5]);
    let between = "[[network.between]]\nregions = [\"a\", \"b\"]\nlatency = \"11ms\"";
    assert_eq!(latencies(&format!("{MATRIX}{between}")), [11, 11, 5]);
}

#[test]
fn a_mistake_names_its_file_row_and_column() {
    let (repeated, failing) =
        (format!("{TRACE}trace-repeat = \"5s\""), format!("{TRACE}fails-every = \"1h\""));
    let cases = [
        (TRACE, "time,onlin\n0,1\n", "file.csv: unknown column \"onlin\""),
        (TRACE, "Time,ONLINE,Remarks\n0,1,up\n#DIV/0!,0,\n", "row 2 below the header, column \"time\""),
        (TRACE, "time,online\n0,1\n\"#N/A\",0\n", "row 2 below the header, column \"time\""),
        (TRACE, "time,Time\n0,1\n", "unknown column \"Time\""),
        (TRACE, "time,\n0,1\n", "unknown column \"\""),
        (TRACE, "time,up,up\n0,,\n", "\"up\" appears twice"),
        (TRACE, "time,online\n", "no rows"),
        (TRACE, "time,online\n0,1\n5,maybe\n", "row 2 below the header, column \"online\": expected 1, 0"),
        (TRACE, "online\n1\n", "every row needs a time"),
        (TRACE, "time,peer\n0,2\n", "below the group's `count` of 2"),
        (TRACE, "time,up\n0,10\n", "not a valid bandwidth"),
        (TRACE, "time,up\n0\n", "file.csv: CSV error"),
        ("trace = \"missing.csv\"", "", "missing.csv"),
        ("trace-repeat = \"5s\"", "", "needs a `trace`"),
        (&repeated, "time,online\n5,0\n", "longer than the last time"),
        (&failing, "time,online\n5,0\n", "peers[1].fails-every: cannot be combined"),
        (MATRIX, "from,a\na,1\n", "the region \"b\" needs exactly one row and one column"),
        (MATRIX, "from,a,b\na,1,far\nb,1,1\n", "row 1 below the header, column \"b\""),
    ];
    for (fields, csv, words) in cases {
        let error = plan(fields, csv).unwrap_err();
        assert!(error.contains(words), "{error}");
    }
}

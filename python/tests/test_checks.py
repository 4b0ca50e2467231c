"""The scripts behind ./test notice what they are meant to."""

import pytest
from phases import Phases
from signatures import differences, document


@pytest.mark.parametrize("line", ["skipped: hosts::nat: no root", "SKIPPED [1] hosts::nat: no root"])
def test_a_skip_is_listed_and_fails_in_ci(line, capsys):
    phases = Phases()
    assert phases.run("tests", ["echo", line])
    assert phases.summarize(skips_fail=False) and not phases.summarize(skips_fail=True)
    assert "Skipped: no root\n        hosts::nat\n" in capsys.readouterr().out


def test_a_failure_in_the_background_outlasts_a_later_success(capsys):
    phases = Phases()
    assert not phases.run("first", ["sh", "-c", "echo test a::b ... FAILED; exit 1"], in_background=True)
    assert phases.run("second", ["true"]) and not phases.summarize(skips_fail=False)
    assert "min\n        a::b\n" in capsys.readouterr().out


RELEASED = """
#[derive(Clone)] pub struct Peer { pub port: u16 }
impl Peer { pub fn new(port: u16) -> Peer { Peer { port } } pub fn stop(&self) {} }
pub enum Event { Joined(Peer), Left { height: u32 } }
pub trait Engine { fn train(&self) {} }
pub fn helper() {}
"""
MOVED = """
mod inner {
    #[derive(Clone, Debug)] pub struct Member { pub port: u16 }
    impl Member { pub fn new(number: u16) -> Self { Member { port: number } } pub fn stop(&self) {} pub fn more() {} }
    pub enum Event { Joined(Member), Left { height: u32 } }
}
pub use inner::*;
pub type Peer = Member;
pub trait Engine { fn train(&self) {} fn optional(&self) {} }
pub fn helper() {}
"""
BROKEN = """
pub struct Peer { pub port: u32 }
impl Peer { pub fn new(port: u32) -> Peer { Peer { port } } pub fn stop(&mut self) {} }
pub enum Event { Joined(Peer), Left { height: u64 } }
pub trait Engine { fn train(&self); }
"""


def test_a_changed_signature_is_found_and_a_moved_item_is_no_change(tmp_path):
    def api(source):
        (tmp_path / "Cargo.toml").write_text("package = { name = 'a', edition = '2021' }\nlib.path = 'a.rs'\n")
        (tmp_path / "a.rs").write_text(source)
        return document(tmp_path, tmp_path / "target")

    released = api(RELEASED)
    assert differences(released, api(MOVED)) == []
    assert {text.splitlines()[0] for text in differences(released, api(BROKEN))} == {
        "a::helper is gone",
        "a::Engine requires",
        "a::Event::Left.height",
        "a::Peer implements ['core::clone::Clone', None]",
        "a::Peer.port",
        "a::Peer::new",
        "a::Peer::stop",
    }

//! A STUN server, using Debian's `coturn`.

use super::{Link, Server};
use crate::peers::failure::Failure;

const PORT: u16 = 3478;
/// It reads no configuration file, and writes only to its working directory.
const OPTIONS: &str =
    "-n --stun-only --no-cli --no-tls --no-dtls --relay-threads=0 --log-file=stdout --pidfile=pid --db=users";

impl Link {
    /// Answers STUN requests on the standard port and the next one. Fails where the program is not installed.
    pub fn serve_stun(&self) -> Result<Server, Failure> {
        let options =
            format!("{OPTIONS} --listening-ip={ip} --aux-server={ip}:{}", PORT + 1, ip = self.addresses()[0]);
        Server::start(&self.end, "turnserver", &options, &[], PORT)
    }
}

//! The command line of a node.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Command;

/// The name of the file with the cluster secret, which is beside the data directories.
pub const SECRET_FILE: &str = "secret";

/// How a node gets its cluster.
#[derive(Clone, Debug)]
pub enum Form {
    /// It is a cluster of its own, and listens for no peers.
    Alone,
    /// It forms a cluster with the nodes at these addresses.
    Seeds(Vec<SocketAddr>),
    /// It joins the member at this address.
    Join(SocketAddr),
}

/// The place of a node, which is the same at each of its starts.
#[derive(Clone, Debug)]
pub struct Seat {
    /// The directory of the whole cluster.
    pub root: PathBuf,
    /// The node id.
    pub id: u64,
    /// The address for clients.
    pub http: SocketAddr,
    /// The address for peers.
    pub peer: SocketAddr,
    /// How it gets its cluster.
    pub form: Form,
}

impl Seat {
    /// Returns the data directory.
    pub fn dir(&self) -> PathBuf {
        self.root.join(format!("node-{}", self.id))
    }

    /// Adds the arguments that start the node to a command of the program `concord`.
    pub fn start(&self, mut command: Command) -> Command {
        command.args(["start", "--data-dir"]).arg(self.dir());
        command.args(["--http", &self.http.to_string()]);
        let (option, addresses) = match &self.form {
            Form::Alone => return command,
            Form::Seeds(seeds) => ("--seeds", seeds.iter().map(ToString::to_string).collect()),
            Form::Join(member) => ("--join", vec![member.to_string()]),
        };
        command.args([
            "--node-id",
            &self.id.to_string(),
            "--peer",
            &self.peer.to_string(),
        ]);
        command.args([option, &addresses.join(","), "--cluster-secret-file"]);
        command.arg(self.root.join(SECRET_FILE));
        command
    }
}

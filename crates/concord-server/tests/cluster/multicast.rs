//! Nodes without addresses form one cluster by multicast (I14).
//!
//! Each test makes its own network namespaces, so no packet leaves them. A test says so and ends if the system does not
//! allow namespaces, or lacks `unshare`, `nsenter` or `ip`.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};

use serde_json::Value;

use crate::process::{Cluster, concord, eventually, retry, succeeded};

/// A network namespace. It ends with this value, or with the test.
struct Namespace(Child);

impl Namespace {
    /// Runs `unshare`, as given, with a shell that keeps the namespace until its input ends.
    fn new(unshare: &mut Command) -> Option<Self> {
        unshare.args(["sh", "-c", "ip link set lo up && echo up && read end"]);
        let mut holder = Self(
            unshare
                .stdin(Stdio::piped())
                .stdout(Stdio::piped())
                .spawn()
                .ok()?,
        );
        let line = BufReader::new(holder.0.stdout.take()?).lines().next()?;
        line.is_ok().then_some(holder)
    }

    fn enter(&self, program: impl AsRef<std::ffi::OsStr>) -> Command {
        let mut command = concord_launch::isolated("nsenter");
        command.args(["--preserve-credentials", "--user", "--net", "--target"]);
        command.arg(self.0.id().to_string()).arg(program);
        command
    }

    fn run(&self, script: &str) -> Option<()> {
        let status = self.enter("sh").args(["-ec", script]).status().ok()?;
        status.success().then_some(())
    }

    fn concord(&self) -> Command {
        let mut command = self.enter(concord().get_program());
        command.env("CONCORD_CONTEXTS", "");
        command
    }
}

impl Drop for Namespace {
    fn drop(&mut self) {
        // Closes the input of the shell first.
        let _ = self.0.wait();
    }
}

/// Machines on one switch, each with a node.
struct Network {
    cluster: Cluster,
    machines: Vec<Namespace>,
    switch: Namespace,
}

impl Network {
    fn new(count: u64) -> Option<Self> {
        let network = Self::build(count);
        if network.is_none() {
            println!("SKIPPED: this system cannot make network namespaces with a bridge");
        }
        network
    }

    fn build(count: u64) -> Option<Self> {
        let switch = Namespace::new(Command::new("unshare").args(["--map-root-user", "--net"]))?;
        switch.run("ip link add switch up type bridge mcast_snooping 0")?;
        let mut machines = Vec::new();
        for id in 1..=count {
            let machine = Namespace::new(switch.enter("unshare").arg("--net"))?;
            let pid = machine.0.id();
            switch.run(&format!(
                "ip link add port{id} type veth peer name eth0 netns {pid}; ip link set port{id} master switch up"
            ))?;
            machine.run(&format!(
                "ip address add 192.0.2.{id}/24 dev eth0; ip link set eth0 up; ip route add default dev eth0"
            ))?;
            machines.push(machine);
        }
        let cluster = Cluster::of(count);
        Some(Self {
            cluster,
            machines,
            switch,
        })
    }

    fn machine(&self, id: u64) -> &Namespace {
        &self.machines[usize::try_from(id).unwrap() - 1]
    }

    /// Starts a node as the manual does.
    fn start(&mut self, id: u64, expect: &str) {
        let mut command = self.machine(id).concord();
        let node = self.cluster.node(id);
        command
            .args(["start", "--expect", expect, "--data-dir"])
            .arg(node.data_dir());
        command
            .arg("--cluster-secret-file")
            .arg(node.data_dir().with_file_name("secret"));
        command.env("CONCORD_LOG_SEGMENT_BYTES", "1MiB");
        node.start_as(command);
    }

    /// Waits until a node knows a leader and this number of voters. Returns the id of its cluster.
    async fn cluster_of(&self, id: u64, voters: usize) -> String {
        retry(&format!("node {id} has {voters} voters"), async || {
            let output = self.machine(id).concord().args(["status", "-o", "json"]).output();
            let printed = succeeded(output.unwrap()).map_err(|output| format!("{output:?}"))?;
            let status: Value = serde_json::from_str(&printed).unwrap();
            let members = status["members"].as_array().into_iter().flatten();
            let found = members.filter(|member| member["voter"] == true).count();
            let cluster_id = status["cluster_id"].as_str().map(str::to_owned);
            cluster_id
                .filter(|_| found == voters && status["leader"].is_u64())
                .ok_or(printed)
        })
        .await
    }

    async fn logs(&mut self, id: u64, text: &str) {
        let node = self.cluster.node(id);
        eventually(text, async || node.log().contains(text).then_some(())).await;
    }
}

#[tokio::test]
async fn more_new_nodes_than_expected_form_one_cluster_that_a_later_node_joins() {
    let _alone = crate::cluster::alone().await;
    let Some(mut network) = Network::new(5) else {
        return;
    };
    network.start(2, "2");
    network.logs(2, "found 1 of 2 first members").await;
    for id in 3..=5 {
        network.start(id, "2");
    }
    let mut clusters = BTreeSet::new();
    for id in 2..=5 {
        clusters.insert(network.cluster_of(id, 4).await);
    }
    // It has the lowest address, so it would have been the initiator.
    network.start(1, "2");
    clusters.insert(network.cluster_of(1, 5).await);
    assert_eq!(clusters.len(), 1, "{clusters:?}");
}

#[tokio::test]
async fn clusters_that_formed_apart_report_each_other() {
    let _alone = crate::cluster::alone().await;
    let Some(mut network) = Network::new(2) else {
        return;
    };
    network.switch.run("ip link set port2 nomaster").unwrap();
    network.start(1, "1");
    network.start(2, "1");
    assert_ne!(network.cluster_of(1, 1).await, network.cluster_of(2, 1).await);
    network.switch.run("ip link set port2 master switch").unwrap();
    for id in [1, 2] {
        network.logs(id, "two clusters with the same secret").await;
    }
}

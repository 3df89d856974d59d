//! A virtual network with one network namespace per machine, all on one bridge. The bridge has its own
//! namespace, so the host's firewall does not affect it. The test process is one more host on the network.
//! Partitions and packet loss are implemented by the receiver's firewall, which drops packets silently, like
//! a broken cable.

use std::{
    net::Ipv4Addr,
    process::{Command, Output, Stdio},
};

/// A network of machines 0 to n - 1, removed on drop.
pub(crate) struct Network {
    name: String,
    subnet: u8,
    machines: usize,
}

/// The last byte of the test's own address.
const TEST: u8 = 254;

impl Network {
    /// Creates the network, or returns the reason why it cannot be created.
    pub(crate) fn new(machines: usize) -> Result<Self, String> {
        remove_stale_networks();
        let taken = run("ip", &["-4", "-o", "address"])?;
        let process = std::process::id();
        let free = (0..250u32).map(|n| ((process + n) % 250) as u8);
        let mut free = free.filter(|n| !taken.contains(&format!("10.77.{n}.")));
        let subnet = free.next().ok_or("all networks 10.77.x.0 are taken")?;
        let network = Self { name: format!("dml-{process}"), subnet, machines };
        network.build().map(|()| network)
    }

    fn build(&self) -> Result<(), String> {
        let switch = self.switch();
        let host_interface = self.host_interface();
        run("ip", &["netns", "add", &switch])?;
        inside(&switch, "ip", &["link", "add", "bridge", "type", "bridge"])?;
        inside(&switch, "ip", &["link", "set", "bridge", "up"])?;
        run(
            "ip",
            &["link", "add", &host_interface, "type", "veth", "peer", "name", "test", "netns", &switch],
        )?;
        let prefix = |address: Ipv4Addr| format!("{address}/24");
        run("ip", &["address", "add", &prefix(self.address_of(TEST)), "dev", &host_interface])?;
        run("ip", &["link", "set", &host_interface, "up"])?;
        self.connect("test")?;
        for machine in 0..self.machines {
            let name = self.machine(machine);
            let port = format!("port{machine}");
            run("ip", &["netns", "add", &name])?;
            let veth = ["link", "add", &port, "type", "veth", "peer", "name", "eth0", "netns", &name];
            inside(&switch, "ip", &veth)?;
            self.connect(&port)?;
            let address = prefix(self.address(machine));
            inside(&name, "ip", &["address", "add", &address, "dev", "eth0"])?;
            for device in ["lo", "eth0"] {
                inside(&name, "ip", &["link", "set", device, "up"])?;
            }
            // Fail early if iptables is unavailable.
            inside(&name, "iptables", &["-w", "-F", "INPUT"])?;
        }
        Ok(())
    }

    fn connect(&self, port: &str) -> Result<(), String> {
        inside(&self.switch(), "ip", &["link", "set", port, "master", "bridge", "up"]).map(|_| ())
    }

    fn switch(&self) -> String {
        format!("{}-switch", self.name)
    }

    fn machine(&self, machine: usize) -> String {
        format!("{}-{machine}", self.name)
    }

    /// Returns the name of the test's own interface. Linux allows 15 characters.
    fn host_interface(&self) -> String {
        self.name.replace('-', "")
    }

    fn address_of(&self, host: u8) -> Ipv4Addr {
        Ipv4Addr::new(10, 77, self.subnet, host)
    }

    /// Returns a machine's address.
    pub(crate) fn address(&self, machine: usize) -> Ipv4Addr {
        self.address_of(machine as u8 + 1)
    }

    /// Returns a command that runs on a machine. `ip` execs the program, so signals reach it.
    pub(crate) fn command(&self, machine: usize, program: &str) -> Command {
        let mut command = Command::new("ip");
        command.args(["netns", "exec", &self.machine(machine), program]);
        command
    }

    /// Takes the test's own host off the network, so that no packet can leave it.
    pub(crate) fn disconnect_test(&self) {
        run("ip", &["link", "delete", &self.host_interface()]).unwrap();
    }

    /// Gives a machine another address and a default route, or neither. [`Self::address`] no longer applies to it.
    pub(crate) fn set_address(&self, machine: usize, address: Option<&str>) {
        self.ip(machine, "-4 address flush dev eth0");
        let Some(address) = address else { return };
        let (subnet, _) = address.rsplit_once('.').unwrap();
        self.ip(machine, &format!("address add {address}/24 dev eth0"));
        // No router responds there.
        self.ip(machine, &format!("route add default via {subnet}.253"));
    }

    /// Gives a machine an address that no other can reach, as Docker does.
    pub(crate) fn add_private_bridge(&self, machine: usize) {
        self.ip(machine, "link add private up type bridge");
        self.ip(machine, "address add 172.17.0.1/16 dev private");
    }

    fn ip(&self, machine: usize, line: &str) {
        inside(&self.machine(machine), "ip", &Vec::from_iter(line.split(' '))).unwrap();
    }

    /// Drops all packets from the machines in `from` to those in `to`.
    pub(crate) fn cut_one_way(&self, from: &[usize], to: &[usize]) {
        let sources: Vec<String> = from.iter().map(|machine| self.address(*machine).to_string()).collect();
        for machine in to {
            self.firewall(*machine, &["-s", &sources.join(","), "-j", "DROP"]);
        }
    }

    /// Drops the attempts of one machine to open a connection to another, as a firewall does.
    pub(crate) fn block_connections(&self, from: usize, to: usize) {
        self.firewall(to, &["-s", &self.address(from).to_string(), "-p", "tcp", "--syn", "-j", "DROP"]);
    }

    /// Drops all packets between the two groups, in both directions.
    pub(crate) fn cut(&self, one: &[usize], other: &[usize]) {
        self.cut_one_way(one, other);
        self.cut_one_way(other, one);
    }

    /// Drops `percent` percent of the packets between machines. Packets from the test are not dropped.
    pub(crate) fn lose(&self, percent: u8) {
        let test = self.address_of(TEST).to_string();
        let probability = format!("0.{percent:02}");
        let random_drop =
            ["-m", "statistic", "--mode", "random", "--probability", &probability, "-j", "DROP"];
        for machine in 0..self.machines {
            self.firewall(machine, &[&["-i", "eth0", "!", "-s", &test], &random_drop[..]].concat());
        }
    }

    fn firewall(&self, machine: usize, rule: &[&str]) {
        let rule = [&["-w", "-A", "INPUT"], rule].concat();
        inside(&self.machine(machine), "iptables", &rule).expect("iptables worked during setup");
    }

    /// Removes all partitions and packet loss.
    pub(crate) fn heal(&self) {
        for machine in 0..self.machines {
            let flush = inside(&self.machine(machine), "iptables", &["-w", "-F", "INPUT"]);
            flush.expect("iptables worked during setup");
        }
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        remove(&self.name);
    }
}

/// Removes a network's processes, namespaces and links. Ignores those that are already gone.
fn remove(name: &str) {
    for namespace in namespaces().iter().filter(|one| one.rsplit_once('-').is_some_and(|(n, _)| n == name)) {
        let processes = run("ip", &["netns", "pids", namespace]).unwrap_or_default();
        for process in processes.lines() {
            let _ = run("kill", &["-9", process]);
        }
        let _ = run("ip", &["netns", "delete", namespace]);
    }
    let _ = run("ip", &["link", "delete", &name.replace('-', "")]);
}

/// Removes networks left behind by test processes that no longer exist.
fn remove_stale_networks() {
    for namespace in namespaces() {
        let Some(rest) = namespace.strip_prefix("dml-") else { continue };
        let Some((process, _)) = rest.split_once('-') else { continue };
        if process.parse::<u32>().is_ok() && !std::path::Path::new("/proc").join(process).exists() {
            remove(&format!("dml-{process}"));
        }
    }
}

fn namespaces() -> Vec<String> {
    let listed = run("ip", &["netns", "list"]).unwrap_or_default();
    listed.lines().filter_map(|line| line.split_whitespace().next().map(Into::into)).collect()
}

fn inside(namespace: &str, program: &str, arguments: &[&str]) -> Result<String, String> {
    run("ip", &[&["netns", "exec", namespace, program], arguments].concat())
}

fn run(program: &str, arguments: &[&str]) -> Result<String, String> {
    let describe = |why: String| format!("`{program} {}`: {}", arguments.join(" "), why.trim());
    let output = Command::new(program).args(arguments).stdin(Stdio::null()).output();
    let Output { status, stdout, stderr } = output.map_err(|error| describe(error.to_string()))?;
    if !status.success() {
        return Err(describe(String::from_utf8_lossy(&stderr).into_owned()));
    }
    Ok(String::from_utf8_lossy(&stdout).into_owned())
}

//! Network namespaces joined by a bridge, and partitions between them.

use crate::cluster::run;

/// Runs beside each other, on networks that do not know of each other.
#[derive(Clone, Copy, Debug)]
pub struct Lane {
    number: u8,
    /// The slots before those of this lane's cluster.
    offset: i32,
}

impl Lane {
    pub fn new(number: u8) -> Self {
        Self { number, offset: 0 }
    }

    /// For a second cluster on the same bridge.
    pub fn behind(self, nodes: i32) -> Self {
        Self {
            offset: nodes,
            ..self
        }
    }

    /// The number of a node's namespace.
    pub fn slot(self, id: i32) -> i32 {
        self.offset + id
    }

    /// The node's end of its link to the bridge.
    pub fn device(self, id: i32) -> String {
        format!("{}i{}", self.bridge(), self.slot(id))
    }

    pub fn moving_address(self, host: i32) -> String {
        format!("10.78.{}.{host}", self.number)
    }

    fn bridge(self) -> String {
        format!("slchaos{}x", self.number)
    }

    pub fn namespace(self, id: i32) -> String {
        format!("{}{}", self.bridge(), self.slot(id))
    }

    pub fn address(self, id: i32) -> String {
        format!("10.77.{}.{}", self.number, self.slot(id))
    }

    /// Address of the bridge, where the harness listens.
    pub fn harness(self) -> String {
        format!("10.77.{}.254", self.number)
    }

    fn forwarding(self) -> String {
        let bridge = self.bridge();
        format!("FORWARD -i {bridge} -o {bridge} -j ACCEPT")
    }
}

/// A lane's network; taken down again when this goes.
pub struct Network {
    lane: Lane,
    nodes: i32,
}

impl Network {
    pub fn new(lane: Lane, nodes: i32) -> Result<Self, String> {
        let network = Self { lane, nodes };
        network.remove();
        let bridge = lane.bridge();
        run(&format!("ip link add {bridge} type bridge"))?;
        run(&format!("ip addr add {}/24 dev {bridge}", lane.harness()))?;
        run(&format!("ip link set {bridge} up"))?;
        // A Docker daemon, even one that has stopped, leaves a policy that forwards nothing over bridges.
        run(&format!("iptables -w -I {}", lane.forwarding()))?;
        for id in 1..=nodes {
            let ns = lane.namespace(id);
            let (inner, outer) = (lane.device(id), format!("{bridge}o{id}"));
            run(&format!("ip netns add {ns}"))?;
            run(&format!("ip link add {outer} type veth peer name {inner}"))?;
            run(&format!("ip link set {inner} netns {ns}"))?;
            run(&format!("ip link set {outer} master {bridge} up"))?;
            let address = lane.address(id);
            run(&format!("ip -n {ns} addr add {address}/24 dev {inner}"))?;
            run(&format!("ip -n {ns} link set {inner} up"))?;
            run(&format!("ip -n {ns} link set lo up"))?;
        }
        Ok(network)
    }

    fn remove(&self) {
        let bridge = self.lane.bridge();
        for id in 1..=self.nodes {
            // Errors are ignored: the parts that do not exist need not be removed.
            let _ = run(&format!("ip netns del {}", self.lane.namespace(id)));
            let _ = run(&format!("ip link del {bridge}o{id}"));
        }
        let _ = run(&format!("iptables -w -D {}", self.lane.forwarding()));
        let _ = run(&format!("ip link del {bridge}"));
    }

    /// Drops packets from `from` to `to`.
    pub fn cut(&self, from: i32, to: i32) -> Result<(), String> {
        let known = 1..=self.nodes;
        assert!(known.contains(&from) && known.contains(&to));
        run(&format!(
            "ip netns exec {} iptables -w -A INPUT -s {} -j DROP",
            self.lane.namespace(to),
            self.lane.address(from)
        ))
    }

    pub fn heal(&self) -> Result<(), String> {
        for id in 1..=self.nodes {
            let ns = self.lane.namespace(id);
            run(&format!("ip netns exec {ns} iptables -w -F INPUT"))?;
        }
        Ok(())
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        self.remove();
    }
}

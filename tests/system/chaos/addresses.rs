//! The fault `move-addresses`: nodes reach each other by names, as pods do, and take each other's
//! addresses while the names are stale. A second cluster with the same node ids and topics shares
//! the addresses. Clients use other addresses, which stay.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use strandline_tests::{S3Server, http_get};
use uuid::Uuid;

use crate::cluster::{Cluster, Layout, Shape, run};
use crate::direct::{Direct, LATEST, Refusal};
use crate::network::Lane;
use crate::{RECOVERY, appending, transactional};

/// A marker that reaches the wrong cluster finds its partition there.
const TOPICS: [(&str, i32); 2] = [
    (transactional::TOPIC, transactional::PARTITIONS),
    (appending::TOPIC, appending::PARTITIONS),
];

fn name(lane: Lane, id: i32) -> String {
    format!("node{}.chaos", lane.slot(id))
}

/// Properties that replace those with fixed addresses.
pub fn properties(lane: Lane, shape: Shape, id: i32) -> String {
    let voters = shape
        .voters()
        .map(|v| format!("{v}@{}:9093", name(lane, v)));
    let voters = voters.collect::<Vec<_>>().join(",");
    let client = format!("PLAINTEXT://{}:9092", lane.address(id));
    let mut text = format!(
        "controller.quorum.voters={voters}\n\
         listener.security.protocol.map=PLAINTEXT:PLAINTEXT,INTERNAL:PLAINTEXT,CONTROLLER:PLAINTEXT\n"
    );
    let mut listeners = Vec::new();
    if id <= shape.brokers {
        listeners.extend([client.as_str(), "INTERNAL://0.0.0.0:9094"]);
        let own = name(lane, id);
        text += &format!(
            "inter.broker.listener.name=INTERNAL\nadvertised.listeners={client},INTERNAL://{own}:9094\n"
        );
    }
    listeners.extend(
        shape
            .voters()
            .contains(&id)
            .then_some("CONTROLLER://0.0.0.0:9093"),
    );
    text + &format!("listeners={}\n", listeners.join(","))
}

/// The addresses of both clusters, and the hosts file that all nodes have.
pub struct Addresses {
    lane: Lane,
    pub hosts: PathBuf,
    /// The last byte of each slot's address; the first cluster has the first half.
    hosts_of_slots: Vec<i32>,
}

impl Addresses {
    pub fn assign(lane: Lane, shape: Shape, directory: &Path) -> Result<Self, String> {
        fs::create_dir_all(directory).map_err(|e| e.to_string())?;
        let addresses = Self {
            lane,
            hosts: directory.join("hosts"),
            hosts_of_slots: (1..=2 * shape.nodes()).collect(),
        };
        addresses.change_all("add")?;
        addresses.publish()?;
        Ok(addresses)
    }

    fn all(&self) -> impl Iterator<Item = (i32, String)> {
        (1..).zip(
            self.hosts_of_slots
                .iter()
                .map(|host| self.lane.moving_address(*host)),
        )
    }

    fn change_all(&self, action: &str) -> Result<(), String> {
        self.all()
            .try_for_each(|(slot, address)| self.change(slot, action, &address))
    }

    fn change(&self, slot: i32, action: &str, address: &str) -> Result<(), String> {
        let (namespace, device) = (self.lane.namespace(slot), self.lane.device(slot));
        run(&format!(
            "ip -n {namespace} addr {action} {address}/24 dev {device}"
        ))
    }

    /// One write of a text that keeps its length: no reader finds the file empty.
    fn publish(&self) -> Result<(), String> {
        let lines = self
            .all()
            .map(|(slot, address)| format!("{address:15} {}\n", name(self.lane, slot)));
        let text = format!("127.0.0.1 localhost\n{}", lines.collect::<String>());
        let file = File::options()
            .create(true)
            .truncate(false)
            .write(true)
            .open(&self.hosts);
        file.and_then(|file| file.write_all_at(text.as_bytes(), 0))
            .map_err(|e| e.to_string())
    }

    /// Gives the addresses of `slots` to each other in turn; the names stay.
    fn rotate(&mut self, slots: &[i32]) -> Result<(), String> {
        let before: Vec<i32> = slots
            .iter()
            .map(|slot| self.hosts_of_slots[*slot as usize - 1])
            .collect();
        for (slot, host) in slots.iter().zip(&before) {
            self.change(*slot, "del", &self.lane.moving_address(*host))?;
        }
        for (slot, host) in slots.iter().zip(before.iter().cycle().skip(1)) {
            self.change(*slot, "add", &self.lane.moving_address(*host))?;
            self.hosts_of_slots[*slot as usize - 1] = *host;
        }
        // As the gratuitous ARP of a new pod would.
        self.all().try_for_each(|(slot, _)| {
            run(&format!(
                "ip -n {} neigh flush all",
                self.lane.namespace(slot)
            ))
        })
    }
}

/// The second cluster, with the records that it has acknowledged.
pub struct Neighbour {
    addresses: Addresses,
    cluster: Cluster,
    topics: Vec<Uuid>,
    rounds: usize,
    _store: S3Server,
}

async fn retried<T>(
    what: &str,
    mut attempt: impl AsyncFnMut() -> Result<T, Refusal>,
) -> Result<T, String> {
    let began = Instant::now();
    loop {
        match attempt().await {
            Ok(done) => return Ok(done),
            Err(refusal) if began.elapsed() > RECOVERY => {
                return Err(format!("the second cluster: {what}: {refusal:?}"));
            }
            Err(_) => tokio::time::sleep(Duration::from_millis(100)).await,
        }
    }
}

impl Neighbour {
    pub async fn start(
        addresses: Addresses,
        binary: &Path,
        directory: &Path,
        shape: Shape,
    ) -> Result<Self, String> {
        let (lane, hosts) = (
            addresses.lane.behind(shape.nodes()),
            Some(addresses.hosts.as_path()),
        );
        let store = S3Server::start_at(&lane.harness()).await;
        let cluster = Cluster::start(
            lane,
            binary,
            directory,
            &store.endpoint(),
            shape,
            Layout::Both,
            hosts,
        )?;
        let (mut direct, mut topics) = (Direct::new(cluster.addresses()), Vec::new());
        for (topic, partitions) in TOPICS {
            topics.push(
                retried(topic, async || {
                    direct.create_topic(topic, partitions, &[]).await
                })
                .await?,
            );
        }
        let mut neighbour = Self {
            addresses,
            cluster,
            topics,
            rounds: 0,
            _store: store,
        };
        neighbour.write_and_compare().await?;
        Ok(neighbour)
    }

    /// Appends a record to each partition, which then has the records of all rounds and nothing else.
    async fn write_and_compare(&mut self) -> Result<(), String> {
        self.cluster.wait_until_in_sync(RECOVERY).await?;
        let mut direct = Direct::new(self.cluster.addresses());
        self.rounds += 1;
        let expected: Vec<String> = (1..=self.rounds).map(|round| round.to_string()).collect();
        let newest = [self.rounds.to_string()];
        for (id, (topic, partitions)) in self.topics.iter().zip(TOPICS) {
            for partition in 0..partitions {
                retried(topic, async || {
                    direct.produce(*id, partition, &newest).await
                })
                .await?;
                let end = retried(topic, async || {
                    direct.list_offset(topic, partition, LATEST, -1).await
                })
                .await?;
                let records =
                    retried(topic, async || direct.read(*id, partition, 0, end).await).await?;
                let has_marker = records.len() as i64 != end;
                let mut values: Vec<String> = records.into_iter().map(|(_, value)| value).collect();
                // A retry may repeat a record.
                values.dedup();
                if has_marker || values != expected {
                    return Err(format!(
                        "the second cluster: {topic}-{partition} has {values:?} in {end} offsets"
                    ));
                }
            }
        }
        Ok(())
    }

    /// Moves two or more addresses. Each node that moves keeps running, returns at once, or returns after its name has.
    pub async fn move_addresses(
        &mut self,
        own: &mut Cluster,
        random: &mut StdRng,
    ) -> Result<(), String> {
        let nodes = own.all_ids().len() as i32;
        let mut slots: Vec<i32> = (1..=2 * nodes).collect();
        slots.shuffle(random);
        slots.truncate(random.random_range(2..=slots.len()));
        // Above 6 s, a node that a controller refuses has exited.
        let stale = Duration::from_secs([2, 8][random.random_range(0..2)]);
        let fates: Vec<(i32, u8)> = slots
            .iter()
            .map(|slot| (*slot, random.random_range(0..3)))
            .collect();
        println!("          slots and fates {fates:?}, names stale for {stale:?}");
        let mut clusters = [own, &mut self.cluster];
        let place = |slot: i32| (((slot - 1) / nodes) as usize, (slot - 1) % nodes + 1);
        let with_fate = |wanted: u8| {
            fates
                .iter()
                .filter(move |(_, fate)| *fate == wanted)
                .map(|(slot, _)| place(*slot))
        };
        for (cluster, id) in with_fate(1).chain(with_fate(2)) {
            clusters[cluster].kill(id);
        }
        self.addresses.rotate(&slots)?;
        with_fate(1).try_for_each(|(cluster, id)| clusters[cluster].launch(id))?;
        tokio::time::sleep(stale).await;
        self.addresses.publish()?;
        with_fate(2).try_for_each(|(cluster, id)| clusters[cluster].launch(id))?;
        for cluster in &mut clusters {
            wait_for_full_quorum(cluster).await?;
        }
        self.write_and_compare().await
    }

    pub async fn end(mut self) -> Result<(), String> {
        let result = self.write_and_compare().await;
        self.cluster.conclude(result)
    }
}

/// Every node runs, is ready, and reaches every voter.
async fn wait_for_full_quorum(cluster: &mut Cluster) -> Result<(), String> {
    let began = Instant::now();
    for id in cluster.all_ids() {
        loop {
            if !cluster.is_up(id) {
                return Err(format!(
                    "{} has exited",
                    cluster.node_directory(id).display()
                ));
            }
            let address = cluster.http_address(id);
            let listens = tokio::net::TcpStream::connect(&address).await.is_ok();
            let status = if listens {
                http_get(&address, "/readyz").await
            } else {
                String::new()
            };
            if status == r#"{"status":"ready"}"# {
                break;
            }
            if began.elapsed() > RECOVERY {
                return Err(format!("no full quorum at {address}: {status}"));
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }
    Ok(())
}

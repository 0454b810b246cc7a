//! After the audit, one replica gets a corrupt byte in a sealed segment, and leads. Readers must get
//! every record, and the file must get its bytes back.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Result;
use rand::RngExt;
use rand::seq::{IteratorRandom, SliceRandom};
use strandline_wire::batch::{BATCH_HEADER_BYTES, split_batches};
use strandline_wire::special_timestamp::EARLIEST;

use crate::client::{FetchPlan, Protocol, Unavailable};
use crate::cluster::NodeId;
use crate::layout::{name_of, partition_of};
use crate::model::{Isolation, TopicId};
use crate::operations::Worker;
use crate::settings::{CleanupPolicy, Retention, TopicSettings};

impl Worker<'_> {
    pub fn corrupt_sealed_byte(&mut self) -> Result<()> {
        let run = self.run;
        let mut nodes = run.cluster.nodes();
        nodes.shuffle(&mut self.rng);
        let Some(log) = run.logs().choose(&mut self.rng).filter(|_| nodes.len() > 1) else {
            return Ok(());
        };
        // Compaction could remove the other copies of the batch, and retention or eviction the batch itself.
        let before = self.settings(log);
        self.configure(
            log,
            TopicSettings {
                policy: CleanupPolicy::Delete,
                retention: Retention::default(),
                read_only_tier: true,
                segment_ms: 100,
                ..before
            },
        )?;
        self.make_leader(log, &nodes)?;
        let sealed = self.last_sealed(nodes[0], log);
        let mut session = self.client.init_producer(None, Protocol::V2, 0)?;
        while self.last_sealed(nodes[0], log) <= sealed {
            self.produce_next(log, &mut session, None)?;
            std::thread::sleep(Duration::from_millis(110));
        }
        let start = self.position(log, EARLIEST)?;
        run.cluster.stop(nodes[0])?;
        let file = self.last_sealed(nodes[0], log).unwrap_or_default();
        let intact = fs::read(&file).unwrap_or_default();
        // A corrupt header or marker in the last segments keeps a log from opening.
        let batches = split_batches(&intact)
            .map_while(Result::ok)
            .filter(|(_, header)| !header.is_control() && header.base_offset >= start);
        let chosen = batches.choose(&mut self.rng);
        if let Some((at, header)) = &chosen {
            let at = at + self.rng.random_range(BATCH_HEADER_BYTES..header.size());
            self.event(format!("corrupt byte {at} of {}", file.display()));
            File::options()
                .write(true)
                .open(&file)?
                .write_all_at(&[!intact[at]], at as u64)?;
            run.cluster.corrupt_file.get_or_init(|| file.clone());
            run.count("(sealed bytes corrupted)");
        }
        self.start_nodes(&nodes[..1])?;
        self.make_leader(log, &nodes)?;
        let end_offset = self.await_stable_end(log)?;
        self.audit_leader(log, end_offset)?;
        // A remote segment may overlap the local log, so the audit may have read the batch from the bucket.
        if let Some((_, header)) = chosen {
            let plan = FetchPlan {
                topic: log,
                offset: header.base_offset,
                isolation: Isolation::ReadUncommitted,
                max_bytes: 1,
                known_leader_epoch: run.partition_state(log).leader_epoch,
            };
            let before = run.model().before(log);
            let fetched = self.fetch_some(plan, end_offset);
            if let Some(fetched) = self.unless_out_of_range(before, plan, fetched)? {
                let now_ms = crate::history::now_ms();
                run.model().check_fetch(before, &fetched, now_ms)?;
            }
        }
        self.client.retry("the repair", |_| match fs::read(&file) {
            Ok(bytes) if bytes != intact => {
                Err(Unavailable(format!("{} is corrupt", file.display())).into())
            }
            _ => Ok(()),
        })
    }

    fn last_sealed(&self, node: NodeId, log: TopicId) -> Option<PathBuf> {
        let name = format!("{}-{}", name_of(log), partition_of(log));
        let listings = self
            .run
            .cluster
            .log_dirs(node)
            .into_iter()
            .flat_map(|dir| fs::read_dir(dir.join(&name)));
        let mut files: Vec<_> = listings
            .flatten()
            .flatten()
            .map(|entry| entry.path())
            .filter(|path| path.extension().is_some_and(|e| e == "log"))
            .collect();
        files.sort();
        files.into_iter().nth_back(1)
    }
}

//! No record is delivered after its acceptance was confirmed, or while another member holds it.
//! Whenever the lag is 0, every record from the group's start is accepted, or has failed itself and
//! has its dead letter. Once the faults stop, the lag reaches 0, and a poison record fails alone.

use super::*;

impl Queue {
    /// Returns whether the lag is 0.
    pub(super) fn check_lag(&self) -> Result<bool, String> {
        let (_, state) = self.coordinator.states().next().unwrap();
        let later = self
            .epochs
            .iter()
            .find(|entry| entry.epoch.0 > state.leader_epoch);
        let lag = match later {
            Some(later) => state.lag_in_later_epoch(self.log.end, later.start_offset),
            None => state.lag(self.log.end),
        };
        if lag != Some(0) {
            return Ok(false);
        }
        let is_complete = |fate: &Fate| {
            let has_failed = fate.is_rejected || fate.deliveries >= self.config.delivery_limit;
            fate.is_accepted || has_failed && fate.has_dead_letter == self.has_dead_letter_topic
        };
        match self
            .records()
            .find(|offset| !self.fates.get(offset).is_some_and(is_complete))
        {
            Some(offset) => Err(format!(
                "offset {offset} is lost: {:?}",
                self.fates.get(&offset)
            )),
            None => Ok(true),
        }
    }

    fn records(&self) -> impl Iterator<Item = Offset> {
        let batches = self.batches.iter().filter(|batch| batch.is_deliverable);
        let offsets = batches.flat_map(|batch| batch.offsets.clone());
        offsets.filter(|offset| *offset >= self.log.start.max(self.group_start))
    }

    /// Returns the numbers of confirmed acknowledgements and of dead letters.
    fn run(&mut self) -> Result<(usize, usize), String> {
        (0..500).try_for_each(|_| self.step())?;
        self.has_faults = false;
        let fresh = self.log.end;
        (0..3).for_each(|_| self.produce());
        let poison = fresh + self.random.below(8) as i64;
        let epoch = self.leaders.len() - 1;
        for _ in 0..4000 {
            self.now = at(self.now.monotonic.get() + 100);
            self.time_out(epoch);
            self.send(epoch);
            while !self.requests.is_empty() || !self.appends.is_empty() {
                self.deliver_request();
                self.end_append();
            }
            self.confirm();
            if self.check_lag()? {
                return self.check_neighbours(fresh, poison);
            }
            self.write_dead_letters();
            self.held.clear();
            self.fetch("a")?;
            let held = self.held.iter().map(|(_, _, run)| run.clone());
            let fails = held.clone().any(|run| run.contains(&poison));
            let runs = held.map(|run| (run, if fails { Release } else { Accept }));
            self.apply(epoch, "a", runs.collect());
        }
        Err("the lag does not reach 0".into())
    }

    fn check_neighbours(&self, fresh: Offset, poison: Offset) -> Result<(usize, usize), String> {
        let mut neighbours = self
            .records()
            .filter(|offset| *offset >= fresh && *offset != poison);
        if let Some(offset) = neighbours.find(|offset| !self.fates[offset].is_accepted) {
            return Err(format!("offset {offset} has failed with {poison}"));
        }
        let count = |has: fn(&Fate) -> bool| self.fates.values().filter(|fate| has(fate)).count();
        Ok((
            count(|fate| fate.is_confirmed),
            count(|fate| fate.has_dead_letter),
        ))
    }
}

#[test]
fn every_record_is_accepted_or_fails_itself_and_none_is_delivered_after_its_acceptance() {
    let (mut confirmed, mut dead_letters) = (0, 0);
    for seed in seeds() {
        let counts = Queue::new(seed)
            .run()
            .unwrap_or_else(|error| panic!("seed {seed}: {error}"));
        confirmed += counts.0;
        dead_letters += counts.1;
    }
    let runs = seeds().count();
    assert!(
        confirmed > 20 * runs && dead_letters > runs / 2,
        "{confirmed} confirmed, {dead_letters} dead letters"
    );
}

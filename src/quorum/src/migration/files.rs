//! The log, the vote and the snapshot of 9169f6b: today's frames around the values of openraft 0.9
//! in postcard. Each function returns the bytes of the same file in today's format.

use std::collections::{BTreeMap, BTreeSet};

use openraft::{CommittedLeaderId, EntryPayload, Membership};
use strandline_metadata::encode_image;

use super::RELEASE;
use super::image::image;
use super::postcard::{ParseError, Parsed, Reader, parse, unknown};
use super::records::batch;
use crate::log_store::{entry_frame, head_frame};
use crate::raft_data::VoteData;
use crate::state_machine::snapshot_frames;
use crate::storage_file::{frame, frames, head, is_torn};
use crate::types::{Entry, LogId, Member, NodeId, Proposal, SnapshotMeta, StoredMembership, Vote};

/// The entries that a log begins behind and ends with.
#[derive(Clone, Copy)]
pub(super) struct LogBounds {
    pub purged: Option<LogId>,
    pub last: Option<LogId>,
}

/// Leaves out a torn tail, which was never acknowledged. A corrupt entry is an error.
pub(super) fn log(old: &[u8]) -> Parsed<(Vec<u8>, LogBounds)> {
    let mut found = frames(old);
    let (header, mut end) = found.next().ok_or(ParseError::CorruptFrame(0))?;
    let purged = parse(header, |r| r.option(log_id))?;
    let (mut new, mut last) = (head_frame(purged), purged);
    for (payload, frame_end) in found {
        let entry = parse(payload, entry);
        let entry = entry.map_err(|cause| ParseError::InFrame {
            position: end,
            cause: Box::new(cause),
        })?;
        new.extend(entry_frame(&entry));
        (end, last) = (frame_end, Some(entry.log_id));
    }
    if end < old.len() {
        if !is_torn(old, end, |payload| parse(payload, entry).is_ok()) {
            return Err(ParseError::CorruptFrame(end));
        }
        tracing::warn!(
            at = end,
            "the migration skips a torn tail of the quorum's log"
        );
    }
    Ok((new, LogBounds { purged, last }))
}

pub(super) fn vote(old: &[u8]) -> Parsed<Vec<u8>> {
    let (payload, _) = frames(old).next().ok_or(ParseError::CorruptFrame(0))?;
    let vote = parse(payload, |r| {
        let vote = Vote::new(r.u64()?, r.u64()?);
        let committed = r.bool()?;
        Ok(Vote { committed, ..vote })
    })?;
    Ok(frame(&head(&VoteData::from(vote))))
}

/// Also returns the last entry that the snapshot includes.
pub(super) fn snapshot(old: &[u8]) -> Parsed<(Vec<u8>, Option<LogId>)> {
    let mut found = frames(old);
    let (meta, end) = found.next().ok_or(ParseError::CorruptFrame(0))?;
    let (data, _) = found.next().ok_or(ParseError::CorruptFrame(end))?;
    let meta = parse(meta, |r| {
        Ok(SnapshotMeta {
            last_log_id: r.option(log_id)?,
            last_membership: StoredMembership::new(r.option(log_id)?, membership(r)?),
            snapshot_id: r.string()?,
        })
    })?;
    let data = encode_image(&parse(data, image)?);
    Ok((snapshot_frames(&meta, &data), meta.last_log_id))
}

fn log_id(r: &mut Reader<'_>) -> Parsed<LogId> {
    let leader = CommittedLeaderId::new(r.u64()?, r.u64()?);
    Ok(LogId::new(leader, r.u64()?))
}

fn entry(r: &mut Reader<'_>) -> Parsed<Entry> {
    let log_id = log_id(r)?;
    let payload = match r.u64()? {
        0 => EntryPayload::Blank,
        1 => {
            let (based_on, records) = (r.u64()?, parse(r.bytes()?, batch)?);
            // 9169f6b applied a proposal in any term, so the proposal gets the term of its entry.
            let records: Vec<_> = records.into_iter().map(Into::into).collect();
            EntryPayload::Normal(Proposal::new(based_on, log_id.leader_id.term, &records))
        }
        2 => EntryPayload::Membership(membership(r)?),
        other => return unknown("an entry", other),
    };
    Ok(Entry { log_id, payload })
}

fn membership(r: &mut Reader<'_>) -> Parsed<Membership<NodeId, Member>> {
    let voters: Vec<BTreeSet<NodeId>> = r.list(|r| r.list(Reader::u64))?;
    let members: BTreeMap<NodeId, Member> = r.list(|r| Ok((r.u64()?, member(r)?)))?;
    Ok(Membership::new(voters, members))
}

/// The member supports no feature, so no level rises until it has joined with a newer release.
fn member(r: &mut Reader<'_>) -> Parsed<Member> {
    Ok(Member {
        node_id: r.i32()?,
        directory_id: r.uuid()?,
        address: r.string()?,
        release: RELEASE.to_owned(),
        features: BTreeMap::new(),
    })
}

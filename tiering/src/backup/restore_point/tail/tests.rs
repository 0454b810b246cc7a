use strandline_types::TopicId;

use super::*;

const BUNDLE_BYTES: u64 = 24 << 20;

/// Each offset is one byte.
fn run(point: u64, offsets: Range<Offset>) -> Run {
    Run {
        base_offset: offsets.start,
        end_offset: offsets.end,
        bundle: TailBundleId { point, random: 0 },
        position: 0,
        length: (offsets.end - offsets.start) as u64,
        crc32c: 0,
    }
}

fn plan(start_offset: Offset, runs: Vec<Run>) -> TailPlan {
    let end_offset = runs.last().map_or(0, |run| run.end_offset);
    TailPlan {
        partition: TopicIdPartition {
            topic_id: TopicId(uuid::Uuid::nil()),
            partition: 0,
        },
        tail: Tail {
            start_offset,
            end_offset,
            runs,
            ..Tail::default()
        },
        clean: None,
        missing_bytes: 0,
    }
}

#[test]
fn a_day_of_slow_partitions_needs_one_bundle_a_minute_and_few_runs() {
    let mut plans = vec![plan(0, Vec::new()); 1000];
    for point in 0..1440 {
        for plan in &mut plans {
            plan.tail.end_offset += 6000;
            plan.missing_bytes = 6000;
        }
        merge_small_runs(&mut plans, BUNDLE_BYTES);
        let mut uploaded = 0;
        for TailPlan { tail, .. } in &mut plans {
            let new = run(point, tail.missing().pop().unwrap());
            uploaded += new.length;
            tail.runs.push(new);
        }
        assert!(uploaded <= BUNDLE_BYTES, "{uploaded} at {point}");
    }
    let most = plans.iter().map(|plan| plan.tail.runs.len()).max().unwrap();
    assert!(most < 100, "{most} runs");
    assert!(plans.iter().all(|plan| plan.tail.missing().is_empty()));
}

#[test]
#[expect(deprecated, reason = "a release has exported it")]
fn deleted_records_leave_bundles_that_are_older_than_every_restore_point() {
    let missing = |start, bytes_of_runs: Option<u64>, oldest_point, shared: Option<u64>| {
        let mut plan = plan(start, vec![run(1, 0..10), run(2, 10..20)]);
        plan.clean = bytes_of_runs.map(|bytes_of_runs| CleanPart {
            end_offset: 20,
            bytes_of_runs,
        });
        let with_dead_bytes = shared
            .map(|point| TailBundleId { point, random: 0 })
            .into_iter()
            .collect();
        plan.drop_wasteful_runs(&Rewrites {
            with_dead_bytes,
            oldest_point,
            ..Rewrites::default()
        });
        plan.tail.missing().pop()
    };
    assert_eq!(missing(0, Some(20), 9, None), None, "nothing was deleted");
    assert_eq!(
        missing(3, Some(15), 1, Some(2)),
        None,
        "restore points still have the records"
    );
    assert_eq!(missing(3, None, 9, None), Some(3..10), "DeleteRecords");
    assert_eq!(missing(0, Some(19), 9, None), Some(0..20), "compaction");
    assert_eq!(
        missing(0, Some(9), 1, None),
        Some(0..20),
        "compaction of most records"
    );
    assert_eq!(
        missing(0, None, 9, Some(2)),
        Some(10..20),
        "another topic in the bundle"
    );
}

#[test]
fn a_tail_has_the_local_records_at_the_offsets_of_a_gap() {
    use strandline_metadata::{ClusterImage, MetadataRecord};
    use strandline_types::{Contents, LeaderEpoch};

    use crate::backup::restore_point::Capture;
    use crate::planner::tests::remote_segment;

    let mut gap = remote_segment(10, 20);
    gap.contents = Contents::Gap;
    let partition = gap.partition;
    let mut image = ClusterImage::default();
    for entry in [remote_segment(0, 10), gap, remote_segment(20, 30)] {
        image.apply(MetadataRecord::RemoteSegment(entry));
    }
    let remote = image.remote_state(partition).unwrap();
    for (local_start_offset, start_offset) in [(0, 10), (15, 15), (20, 30)] {
        let capture = Capture {
            local_start_offset,
            log_end_offset: 40,
            epochs: vec![EpochStart {
                epoch: LeaderEpoch(0),
                start_offset: 0,
            }],
            ..Capture::default()
        };
        let tail = capture.last_tail(remote, &Tail::default()).unwrap();
        assert_eq!((tail.start_offset, tail.end_offset), (start_offset, 40));
    }
}

//! A paused or replaced leader, and quorums on slow disks and networks.

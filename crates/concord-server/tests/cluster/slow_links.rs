//! Clusters on slow links and slow disks.

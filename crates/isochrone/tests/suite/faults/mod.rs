//! Acknowledged work survives kills, power cuts, partitions and failing disks.

mod bookings;
mod cluster_kill;
mod cluster_restart;
mod full_disk;
mod histories;
mod kill;
mod real_processes;
mod restarts;

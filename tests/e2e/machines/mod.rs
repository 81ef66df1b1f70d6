//! Machines that reboot, change, fill up or have a wrong clock, and what `mesos status` reports about them.
mod clocks;
mod network;
mod restore;
mod waits;

mod identity;

//! Machines that reboot, change, fill up or have a wrong clock, and what `mesos status` reports about them.
mod clocks;
mod health;
mod history;
mod network;
mod offers;
mod resets;
mod restore;
mod runbooks;
mod survival;
mod vacate;
mod waits;

mod identity;
mod status;

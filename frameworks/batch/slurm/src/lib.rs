//! The options and output formats of Slurm's commands, as of Slurm 22.05.

//! The flags of the commands that describe the program itself: `barque version`, `completion` and `man`.

use std::path::PathBuf;

use clap::Args;

use crate::output::Output;

/// `barque version`.
#[derive(Debug, Args)]
pub struct VersionArgs {
    /// Output format
    #[arg(short, long, value_enum, default_value_t = Output::Text)]
    pub output: Output,
}

/// `barque completion`.
#[derive(Debug, Args)]
pub struct CompletionArgs {
    /// Shell to generate completions for; for bash: source <(barque completion bash)
    #[arg(value_enum)]
    pub shell: clap_complete::Shell,
}

/// `barque man`.
#[derive(Debug, Args)]
pub struct ManArgs {
    /// Directory to write all pages to; without it, the main page is printed: barque man | man -l -
    #[arg(long)]
    pub dir: Option<PathBuf>,
}

//! `quorate completions`, `quorate man` and `quorate version`.

use std::io;
use std::path::{Path, PathBuf};

use clap::Command;
use clap_mangen::Man;

use crate::answer::CommandOutput;
use crate::error::CliError;
use crate::release::Release;

#[derive(Debug, clap::Args)]
pub(crate) struct CompletionsArgs {
    /// Shell to generate completions for
    shell: clap_complete::Shell,
}

#[derive(Debug, clap::Args)]
pub(crate) struct ManArgs {
    /// Write one page per command to this directory
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
}

pub(crate) fn completions(
    args: &CompletionsArgs,
    mut all: Command,
) -> Result<CommandOutput, CliError> {
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut all, "quorate", &mut script);
    Ok(CommandOutput::text(String::from_utf8_lossy(&script)))
}

fn page(man: &Man) -> io::Result<String> {
    let mut page = Vec::new();
    man.render(&mut page)?;
    // clap_mangen puts the end of the help into one section, in which `man` would justify and hyphenate the examples.
    let page = String::from_utf8_lossy(&page)
        .replace(".SH EXTRA\nExamples:\n", ".SH EXAMPLES\n.nf\n")
        .replace("\n\nExit codes:\n", "\n.SH \"EXIT STATUS\"\n.nf\n");
    Ok(page)
}

fn write_pages(command: &Command, folder: &Path) -> io::Result<()> {
    let man = Man::new(command.clone());
    std::fs::write(folder.join(man.get_filename()), page(&man)?)?;
    let mut shown = command.get_subcommands().filter(|it| !it.is_hide_set());
    shown.try_for_each(|inner| write_pages(inner, folder))
}

pub(crate) fn man(args: &ManArgs, all: Command) -> Result<CommandOutput, CliError> {
    let Some(folder) = &args.out else {
        return Ok(CommandOutput::text(page(&Man::new(all))?));
    };
    let mut all = all.disable_help_subcommand(true);
    all.build();
    let written = std::fs::create_dir_all(folder).and_then(|()| write_pages(&all, folder));
    written.map_err(|error| {
        CliError::failed(error).context(format!("cannot write to {}", folder.display()))
    })?;
    Ok(CommandOutput::silent())
}

pub(crate) fn version(release: Release) -> Result<CommandOutput, CliError> {
    let Release { version, commit } = release;
    CommandOutput::new(
        &serde_json::json!({ "version": version, "commit": commit }),
        format!("quorate {release}"),
    )
}

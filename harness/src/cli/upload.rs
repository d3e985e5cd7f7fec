//! The upload flags that `ci` and `hunt` share.

use std::time::Duration;

use runner::campaign::upload::UploadOptions;

#[derive(Debug, clap::Args)]
#[group(id = "uploads")]
pub(super) struct Args {
    /// Upload each finding as a .tar.gz by HTTP PUT. If the URL's path ends in /, each gets a unique name under it;
    /// otherwise one archive holds them all.
    // Not parsed by clap, whose errors would print the URL's signature.
    #[arg(long, value_name = "URL")]
    upload: Option<String>,
    /// Upload each finding with this shell command. $GAUNTLET_UPLOAD_FILE is the path of a .tar.gz, and
    /// $GAUNTLET_UPLOAD_NAME its unique file name.
    #[arg(long, value_name = "COMMAND", conflicts_with = "upload")]
    upload_command: Option<String>,
    /// Time limit for one attempt to upload [default: 5m].
    #[arg(long, value_name = "TIME", value_parser = super::run::duration)]
    upload_timeout: Option<Duration>,
}

impl Args {
    pub(super) fn options(&self) -> UploadOptions {
        UploadOptions {
            url: self.upload.clone(),
            command: self.upload_command.clone(),
            timeout: self.upload_timeout,
        }
    }
}

//! The commands below `barque backup file` that read a backup file, or the data directory of a master.

use std::path::Path;

use backups::local::{self, Verified};
use commands::admin::backup::BackupFile;
use commands::args::{AdministratorOptions, BackupKeysArgs, BackupVerifyArgs, Output};
use commands::kubeconfig;
use commands::progress::Progress;
use serde_json::json;

use crate::Error;

/// Has a master write a backup file, and downloads it. It is verified before it is saved, because it may replace an
/// earlier backup.
pub async fn download(to: &Path, options: AdministratorOptions) -> Result<(), Error> {
    // Fail early if `to` is a file other than a backup, which must not be overwritten.
    local::check_backup_target(to, None)?;
    let (client, _) = kubeconfig::administrator(&kubeconfig::places(options.kubeconfig))?;

    let mut progress = Progress::new();
    let file = BackupFile::create(&client, &mut progress).await?;
    progress.begin("downloading the backup");
    let content = file.download(&client).await?;

    progress.begin("verifying the backup");
    // Reads the whole file, which finds any damage. `None` means that no keys are given to decrypt its Secrets.
    let (head, _) =
        master::consensus_backup::read(&*content, to, None).map_err(|error| local::FileError::Unusable {
            path: file.name.as_str().into(),
            reason: format!("it was corrupted during the download and was not saved: {error}"),
        })?;
    // `head` is the backup's header. With it, the check also protects a newer backup, and one of another cluster.
    let target = local::check_backup_target(to, Some(&head))?;
    identity::files::write_private(&target, &content)?;
    progress.done();

    file.print(options.output, Some(to));
    Ok(())
}

/// Exports the cluster's keys from the data directory of a master on this machine.
pub fn save_keys(args: &BackupKeysArgs) -> Result<(), Error> {
    master::export_keys(&args.dir, &args.to)?;
    if let Err(error) = master::health::record_saved_keys(&args.dir, &args.to) {
        eprintln!("barque: failed to record the key export, so `barque status` will keep asking for one: {error}");
    }
    println!(
        "Saved the cluster's keys to {}. Store them separately from backups: together they expose every Secret.",
        args.to.display()
    );
    Ok(())
}

/// Reads a whole backup file, and with `--keys` also decrypts its Secrets.
pub fn verify(args: &BackupVerifyArgs) -> Result<(), Error> {
    let mut progress = Progress::new();
    progress.begin("reading the backup");
    // `head` is the file's header, `secrets` the number of its Secrets, and `opened` whether they were decrypted.
    let Verified { head, secrets, opened } = local::verify(&args.file, args.keys.as_deref())?;
    progress.done();
    if args.output == Output::Json {
        println!("{}", json!({"backup": head, "secrets": secrets, "opened": opened}));
        return Ok(());
    }
    let about_secrets = if opened {
        "all of which can be decrypted with these keys"
    } else {
        "which were not checked: pass --keys to check them"
    };
    println!(
        "The backup can be restored: {} objects of cluster {} as of {}, created by master {} with release {}. It \
         includes {secrets} Secrets, {about_secrets}.",
        head.objects, head.cluster, head.made, head.master, head.release
    );
    Ok(())
}

//! Gets `new` its pretrained model. What can be refused from the model's settings is refused before the weights are downloaded.

use super::Options;
use crate::creation::hub::{Files, Hub};
use crate::creation::request::Request;
use crate::creation::source::{Source, recipe};
use crate::daemon::settings::Config;
use crate::error::CommandError;
use crate::pytorch::Choice;
use crate::terminal::output::Output;

#[derive(Default)]
pub(super) struct ModelDownload {
    /// Present if only PyTorch can train the model.
    pytorch: Option<Choice>,
    /// The name and the bytes of weights that joiners can download from the Hub at the same time.
    pub missing: Option<(String, u64)>,
}

impl ModelDownload {
    pub(super) async fn check(
        options: &Options,
        request: &Request,
        config: &Config,
        hub: &Hub,
    ) -> Result<ModelDownload, CommandError> {
        let Source::Pretrained(model) = &request.source else { return Ok(ModelDownload::default()) };
        let mut folder = hub.model(&model.folder, Files::Settings).await?;
        let wanted = (config.engine.unwrap_or_default(), &config.compute.device);
        let pytorch = recipe::trainer_for(model, &folder, request, wanted).await?;
        if pytorch.is_none() {
            if options.session.secure_aggregation {
                let reason = "--secure-aggregation cannot be used here: with --from, it needs a model that only PyTorch trains";
                return Err(CommandError::Usage(reason.into()));
            }
            let model = model.fetch(Files::Settings, hub).await?;
            model.check_memory(request, !options.print_manifest)?;
            folder = model.folder;
        }
        // Sites with private data do not tell the Hub which model they train.
        let missing = if request.sites.are_private { None } else { hub.missing_weights(&folder).await? };
        Ok(ModelDownload { pytorch, missing })
    }

    /// Downloads the weights, and gives the `request` their folder.
    pub(super) async fn run(
        &self,
        request: &mut Request,
        config: &Config,
        hub: &Hub,
        output: Output,
    ) -> Result<(), CommandError> {
        match (self.pytorch, &mut request.source) {
            (Some(choice), _) => {
                let trainer = (choice, &config.compute.device, config.pytorch);
                recipe::adopt(request, trainer, hub, &config.node.dir, output).await?;
            }
            (None, Source::Pretrained(model)) => *model = model.fetch(Files::All, hub).await?,
            (None, _) => {}
        }
        Ok(())
    }
}

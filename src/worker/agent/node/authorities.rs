//! The authorities that this agent trusts. When the cluster replaces them, the answer to a heartbeat has the new ones.

use crate::certificates::Authorities;
use crate::context::Context;
use base::blocking;
use identity::CaBundle;
use serde_json::Value;

/// Trusts the authorities in the answer to a heartbeat, if there are any. They are saved first: once the cluster has forgotten
/// the former ones, an agent that only knows those is locked out.
pub(crate) async fn follow(context: &Context, answer: &Value) {
    let Some(trust) = &context.options.trust else { return };
    let Ok(mut newer) = serde_json::from_value::<Authorities>(answer["authorities"].clone()) else { return };
    newer.remember(&context.authorities.borrow());
    let adopting = async {
        let bundle = |pem: &str| CaBundle::from_pem(pem).map_err(|error| error.to_string());
        let (clients, serving) = (bundle(&newer.clients)?, bundle(&newer.serving)?);
        let (folder, saved) = (context.data_folder.clone(), newer.clone());
        blocking(move || folder.save_authorities(&saved)).await?;
        let replaced =
            trust.clients.replace(&clients, &clients).and_then(|()| trust.serving.replace(&serving, &serving));
        replaced.map_err(|error| error.to_string())
    };
    match adopting.await {
        Ok(()) => {
            tracing::info!("cluster keys were replaced, switching to the new CA");
            // Those of before are signed by a key that is forgotten soon.
            context.tokens.renew_all();
            context.authorities.send_replace(newer);
        }
        Err(reason) => tracing::warn!(reason, "failed to switch to the new cluster CA, retrying"),
    }
}

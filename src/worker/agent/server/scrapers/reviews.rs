//! Asks the masters whose a token is (TokenReview) and whether that user may read this node (SubjectAccessReview).

use super::verdicts::{Key, Verdict, Verdicts};
use crate::limits::{REVIEW_DEADLINE, REVIEWS_PARALLEL};
use base::{LogLimit, within};
use client::{Call, Client};
use http::Method;
use objects::Status;
use serde_json::{Value, json};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::sync::Semaphore;
use tokio::time::Instant;

const TOKEN_REVIEWS: &str = "/apis/authentication.k8s.io/v1/tokenreviews";
const ACCESS_REVIEWS: &str = "/apis/authorization.k8s.io/v1/subjectaccessreviews";

/// The reviews of one node.
pub(super) struct Reviews {
    client: Arc<Client>,
    node: String,
    verdicts: Mutex<Verdicts>,
    permits: Semaphore,
    failures: LogLimit,
}

impl Reviews {
    pub fn new(client: Arc<Client>, node: &str) -> Self {
        Self {
            client,
            node: node.to_owned(),
            verdicts: Mutex::default(),
            permits: Semaphore::new(REVIEWS_PARALLEL),
            failures: LogLimit::default(),
        }
    }

    /// Whether `token` may get this node's `subresource`.
    ///
    /// # Errors
    /// 503 when the masters give no verdict. The caller is unknown, so only the log has the details.
    pub async fn verdict(&self, token: &str, subresource: &'static str) -> Result<Verdict, Status> {
        let key = Key::new(token, subresource);
        if let Some(verdict) = self.cached(&key) {
            return Ok(verdict);
        }
        let reviewing = async {
            let _permit = self.permits.acquire().await;
            // Another request may have asked meanwhile.
            if let Some(verdict) = self.cached(&key) {
                return Ok(verdict);
            }
            let verdict = self.review(token, subresource).await?;
            self.verdicts().insert(key, verdict.clone(), Instant::now());
            Ok::<_, client::Error>(verdict)
        };
        let (error, remedy) = match within(REVIEW_DEADLINE, "the review", Box::pin(reviewing)).await {
            Ok(Ok(verdict)) => return Ok(verdict),
            Ok(Err(error)) if error.code() == Some(403) => {
                (error.to_string(), "the masters do not allow nodes to review tokens: upgrade all masters")
            }
            Ok(Err(error)) => (error.to_string(), "see the agent's log"),
            Err(elapsed) => (elapsed.to_string(), "the masters did not answer in time"),
        };
        self.failures.line(|left_out| tracing::warn!(error, left_out, "failed to review bearer token"));
        Err(Status::unavailable(format!("failed to review the bearer token; {remedy}")))
    }

    async fn review(&self, token: &str, subresource: &str) -> Result<Verdict, client::Error> {
        let review = json!({"apiVersion": "authentication.k8s.io/v1", "kind": "TokenReview", "spec": {"token": token}});
        let status = self.ask(TOKEN_REVIEWS, &review).await?;
        let user = &status["user"];
        let Some(name) = user["username"].as_str().filter(|_| status["authenticated"] == true) else {
            return Ok(Verdict::InvalidToken);
        };
        let mut spec = json!({"user": name, "resourceAttributes": {
            "verb": "get", "version": "v1", "resource": "nodes", "subresource": subresource, "name": self.node,
        }});
        for field in ["uid", "groups", "extra"] {
            if let Some(value) = user.get(field) {
                spec[field] = value.clone();
            }
        }
        let review = json!({"apiVersion": "authorization.k8s.io/v1", "kind": "SubjectAccessReview", "spec": spec});
        let is_allowed = self.ask(ACCESS_REVIEWS, &review).await?["allowed"] == true;
        Ok(if is_allowed { Verdict::Allowed } else { Verdict::Denied { user: name.to_owned() } })
    }

    /// The status of a review. It changes nothing, so it may be repeated on another master.
    async fn ask(&self, path: &str, review: &Value) -> Result<Value, client::Error> {
        let answer = self.client.json(Call::new(Method::POST, path).json(review).repeatable()).await?;
        Ok(answer["status"].clone())
    }

    fn cached(&self, key: &Key) -> Option<Verdict> {
        self.verdicts().get(key, Instant::now())
    }

    fn verdicts(&self) -> MutexGuard<'_, Verdicts> {
        self.verdicts.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

//! A section whose service cannot be set up stands as an unfit candidate, so that it is listed with its reason.

use raft_over_mqtt::__private::Progress;
use raft_over_mqtt::coordination::Session;
use raft_over_mqtt::service::Candidate;
use tokio::time::{sleep, timeout};

use super::{INTERVAL, must_be_startable};
use crate::exit::Failure;
use crate::service::contact::{AGAIN, Contact};
use crate::service::settings::{Settings, USUAL_DRIFT_PPM};
use crate::settings::Connection;

/// Returns once `find` succeeds and the service's directory can be opened.
pub(crate) async fn await_usable(
    settings: &Settings,
    connection: &Connection,
    find: impl AsyncFn() -> Result<(), Failure>,
) -> Result<(), Failure> {
    let timing = settings.timing(USUAL_DRIFT_PPM)?;
    let usable = async || {
        find().await.and_then(|()| must_be_startable(settings))?;
        settings.open_files(timing).map(drop)
    };
    await_found(settings, connection, usable).await
}

/// Returns once `find` succeeds.
pub(crate) async fn await_found(
    settings: &Settings,
    connection: &Connection,
    find: impl AsyncFn() -> Result<(), Failure>,
) -> Result<(), Failure> {
    let obstacle = async || Some(find().await.err()?.message);
    let (Some(first), Some(mut candidacy)) = (obstacle().await, settings.candidacy.clone()) else {
        return Ok(());
    };
    candidacy.resources.clear();
    let (candidate, mut session) = (Candidate::new(candidacy), None);
    let retry = async {
        let (mut found, mut logged) = (Some(first), String::new());
        while let Some(why) = found {
            if why != logged {
                tracing::warn!("this machine cannot run the service yet: {why}");
                candidate.set_unfit(Some(&why));
                logged = why;
            }
            sleep(INTERVAL).await;
            found = obstacle().await;
        }
    };
    tokio::select! {
        // First, so that the candidate is unfit before it stands.
        biased;
        () = retry => {}
        Err(failure) = stand(settings, connection, &candidate, &mut session) => return Err(failure),
    }
    if let Some(session) = session {
        // If this fails, the session expires.
        let _ = timeout(AGAIN, session.end()).await;
    }
    Ok(())
}

async fn stand(
    settings: &Settings,
    connection: &Connection,
    candidate: &Candidate,
    session: &mut Option<Session>,
) -> Result<!, Failure> {
    let contact = Contact::through_client(connection, settings).await?;
    let contender = contact
        .kv()
        .contend(settings.to_claim(), settings.timing(contact.drift_ppm)?.ttl);
    let mut contender = contender.or_longer().as_candidate(candidate);
    loop {
        match contender.step().await {
            Ok(Progress::Begun(begun)) => *session = Some(begun),
            _ => sleep(AGAIN).await,
        }
    }
}

//! The secret exchange and the lobby on loopback. `tests/cluster` runs whole hosts.

use granary_protocol::founding::{Founding, Report};

use super::lobby::Lobby;
use super::*;

fn secret(letter: &str) -> Secret {
    Secret::parse(letter.repeat(32).as_bytes()).unwrap()
}

fn report(n: u8) -> Report {
    Founding::new(HostId([n; 16]), n.into(), Some(3), None).report()
}

fn lobby_at(listen: SocketAddr, n: u8, secret: &Secret) -> Lobby {
    Lobby::open((listen, None), anonymous::configs().unwrap(), secret, report(n)).unwrap()
}

fn lobby(n: u8, secret: &Secret) -> Lobby {
    lobby_at((Ipv4Addr::LOCALHOST, 0).into(), n, secret)
}

fn address(lobby: &Lobby) -> SocketAddr {
    lobby.client.endpoint.local_addr().unwrap()
}

async fn connect(from: &Lobby, to: &Lobby) -> Connection {
    let connecting = from.client.endpoint.connect(address(to), "granary");
    connecting.unwrap().await.unwrap()
}

#[tokio::test]
async fn a_proof_is_valid_only_on_its_own_connection_and_in_its_own_role() {
    let secret = secret("a");
    let (a, b) = (lobby(1, &secret), lobby(2, &secret));
    let (first, second) = (connect(&a, &b).await, connect(&a, &b).await);
    let request = exchange::seal(&first, &secret, Role::Client, &Request::Status { advertised: None });
    assert!(!request.windows(8).any(|bytes| bytes == b"aaaaaaaa"));
    assert_eq!(exchange::round_trip(&second, request.clone()).await, None);

    let response = exchange::round_trip(&first, request.clone()).await.unwrap();
    let open = |connection, bytes| exchange::open::<Response>(connection, &secret, Role::Server, bytes).err();
    assert_eq!(open(&first, &response), None);
    assert_eq!(open(&second, &response), Some(Rejection::WrongSecret));
    let reflected = &request[exchange::MAGIC.len()..];
    assert_eq!(open(&first, reflected), Some(Rejection::WrongSecret));
}

#[tokio::test]
async fn a_seed_with_another_secret_or_without_an_address_leaves_the_survey_incomplete() {
    let (a, other) = (lobby(1, &secret("a")), lobby(2, &secret("b")));
    for (seed, problem) in [
        ("[::1]:1".to_owned(), "IP family"),
        ("no port".to_owned(), "no port: "),
        (address(&other).to_string(), "different cluster secrets"),
    ] {
        let (survey, problems) = a.survey(&[seed]).await;
        assert!(!survey.is_complete && survey.answers.is_empty());
        assert!(problems.iter().any(|said| said.contains(problem)), "{problems:?}");
    }
}

#[tokio::test]
async fn a_seed_of_an_earlier_release_leaves_the_survey_incomplete() {
    let (secret, protocols) = (secret("a"), vec![b"granary-join/3".to_vec()]);
    let configs = anonymous::with_protocols(protocols.clone(), protocols).unwrap();
    let earlier = Lobby::open(((Ipv4Addr::LOCALHOST, 0).into(), None), configs, &secret, report(2)).unwrap();
    let current = lobby(1, &secret);
    let (survey, problems) = current.survey(&[address(&earlier).to_string()]).await;
    assert!(!survey.is_complete && survey.answers.is_empty());
    assert!(
        problems.iter().any(|said| said.contains("stop all hosts")),
        "{problems:?}"
    );
    let (survey, _) = earlier.survey(&[address(&current).to_string()]).await;
    assert!(!survey.is_complete);
}

#[tokio::test]
async fn hosts_meet_through_a_single_seed_and_release_their_sockets() {
    let secret = secret("a");
    let lobbies = [1, 2, 3].map(|n| lobby(n, &secret));
    let seeds = [address(&lobbies[0]).to_string()];
    // The seed learns of the others, then reports them, and then they ask each other.
    for _ in 0..2 {
        for lobby in &lobbies {
            lobby.survey(&seeds).await;
        }
    }
    for lobby in &lobbies {
        let (survey, _) = lobby.survey(&seeds).await;
        let has = |n| survey.answers.iter().any(|(_, is)| *is == Answer::Waiting(report(n)));
        assert!(survey.is_complete && [1, 2, 3].into_iter().all(has), "{survey:?}");
    }
    for lobby in lobbies {
        let listen = address(&lobby);
        lobby.close().await;
        lobby_at(listen, 4, &secret);
    }
}

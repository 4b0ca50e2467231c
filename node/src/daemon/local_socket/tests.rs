//! Requests and replies over a Unix socket.

use std::os::unix::fs::PermissionsExt;

use tokio::net::UnixStream;
use tokio::task::JoinHandle;

use super::*;

async fn node(folder: &Folder) -> (Server, JoinHandle<()>) {
    let (server, mut requests) = Server::start(folder).unwrap();
    let task = tokio::spawn(async move {
        while let Some(request) = requests.recv().await {
            let result = match (request.question.command, &request.question.session) {
                (Verb::Status, _) => {
                    Ok(vec![serde_json::json!({"height": 1}), serde_json::json!({"height": 2})])
                }
                (Verb::Pause, Some(name)) => Err(format!("no session {name}")),
                _ => Ok(Vec::new()),
            };
            request.answer(result);
        }
    });
    (server, task)
}

fn about(verb: Verb, session: Option<&str>) -> Question {
    Question::new(verb, session.map(str::to_owned))
}

#[tokio::test]
async fn requests_are_answered_and_refusals_reported() {
    let directory = tempfile::tempdir().unwrap();
    let folder = Folder::create(directory.path()).unwrap();
    assert!(matches!(ask(&folder, about(Verb::Status, None)).await, Err(AskError::NotRunning { .. })));
    let (server, _task) = node(&folder).await;
    let mode = std::fs::metadata(folder.socket()).unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o600);
    let status = ask(&folder, about(Verb::Status, None)).await.unwrap();
    assert_eq!(status.iter().map(|object| object["height"].as_u64().unwrap()).collect::<Vec<_>>(), [1, 2]);
    let refused = ask(&folder, about(Verb::Pause, Some("x"))).await.unwrap_err();
    assert_eq!(refused.to_string(), "no session x");
    assert!(ask(&folder, about(Verb::Resume, None)).await.unwrap().is_empty());
    drop(server);
    assert!(!folder.socket().exists());
}

#[tokio::test]
async fn invalid_requests_and_other_versions_get_an_error_message() {
    let directory = tempfile::tempdir().unwrap();
    let folder = Folder::create(directory.path()).unwrap();
    let (_server, _task) = node(&folder).await;
    for (line, expected) in [
        ("nonsense\n", "invalid request"),
        ("{\"v\":2,\"command\":\"status\"}\n", "version 2"),
        ("{\"v\":1,\"command\":\"explode\"}\n", "unknown variant"),
        ("{\"v\":1,\"command\":\"status\",\"x\":1}\n", "unknown field"),
    ] {
        let mut stream = UnixStream::connect(folder.socket()).await.unwrap();
        stream.write_all(line.as_bytes()).await.unwrap();
        let mut reply = String::new();
        stream.read_to_string(&mut reply).await.unwrap();
        assert!(reply.contains(expected) && reply.contains("\"done\":true"), "{reply}");
    }
}

#[tokio::test]
async fn a_long_path_is_replaced_by_a_short_one() {
    let directory = tempfile::tempdir().unwrap();
    let folder = Folder::create(directory.path().join("x".repeat(120))).unwrap();
    let (server, _task) = node(&folder).await;
    assert!(!folder.socket().starts_with(folder.path()));
    assert_eq!(ask(&folder, about(Verb::Status, None)).await.unwrap().len(), 2);
    drop(server);
}

#[tokio::test]
async fn a_client_may_know_the_folder_by_a_long_name() {
    let directory = tempfile::tempdir().unwrap();
    let long = Folder::create(directory.path().join("ü".repeat(100))).unwrap();
    let short = directory.path().join("short");
    std::os::unix::fs::symlink(long.path(), &short).unwrap();
    assert!(matches!(ask(&long, about(Verb::Status, None)).await, Err(AskError::NotRunning { .. })));
    let (_server, _task) = node(&Folder::open(short).unwrap()).await;
    assert_eq!(ask(&long, about(Verb::Status, None)).await.unwrap().len(), 2);
}

#[tokio::test]
async fn a_folder_that_cannot_hold_the_socket_points_to_another_path() {
    let directory = tempfile::tempdir().unwrap();
    let folder = Folder::open(directory.path()).unwrap();
    std::fs::create_dir(folder.socket()).unwrap();
    let (_server, _task) = node(&folder).await;
    assert_eq!(ask(&folder, about(Verb::Status, None)).await.unwrap().len(), 2);
}

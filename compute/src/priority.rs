//! Lowers the scheduling priority of training threads.

use thread_priority::{ThreadPriority, ThreadPriorityValue};

/// The priority on a scale of 0 to 100, where 50 is the default. On Linux it is nice 9, an eighth of a normal thread's
/// share.
const TRAINING: u8 = 25;

/// Lowers the calling thread's priority, so that training does not delay the user's programs or this node's messages.
pub fn give_way() {
    let priority = ThreadPriorityValue::try_from(TRAINING).map(ThreadPriority::Crossplatform);
    // If the system does not allow it, training continues at normal priority.
    let _ = priority.map(ThreadPriority::set_for_current);
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    /// The nice value of the calling thread. A higher value is a lower priority.
    fn nice() -> i32 {
        // SAFETY: the call takes no pointers and only reads the caller's own priority.
        unsafe { libc::getpriority(libc::PRIO_PROCESS, 0) }
    }

    #[test]
    fn a_thread_gives_way_and_others_stay() {
        let before = nice();
        let trains = std::thread::spawn(|| {
            super::give_way();
            nice()
        });
        assert!(trains.join().unwrap() > before);
        assert_eq!(nice(), before);
    }
}

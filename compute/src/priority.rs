//! Lowers the scheduling priority of training threads.

/// Lowers the calling thread's priority, so that training does not delay the user's programs or this node's messages. If the system
/// does not allow that, the priority stays as it is.
pub fn give_way() {
    #[cfg(target_os = "linux")]
    linux::lower();
    #[cfg(not(target_os = "linux"))]
    {
        use thread_priority::{ThreadPriority, ThreadPriorityValue};
        // On a scale of 0 to 100, where 50 is the default.
        let priority = ThreadPriorityValue::try_from(25_u8).map(ThreadPriority::Crossplatform);
        let _ = priority.map(ThreadPriority::set_for_current);
    }
}

#[cfg(target_os = "linux")]
mod linux {
    /// This many more in the nice value give an eighth of another thread's share.
    const INCREMENT: i32 = 9;
    const THIS_THREAD: libc::id_t = 0;

    /// The nice value of a thread. A higher value is a lower priority.
    fn nice(thread: libc::id_t) -> i32 {
        // SAFETY: the call takes no pointers.
        unsafe { libc::getpriority(libc::PRIO_PROCESS, thread) }
    }

    fn set_nice(value: i32) {
        // SAFETY: the call takes no pointers. The kernel limits the value to 19.
        unsafe { libc::setpriority(libc::PRIO_PROCESS, THIS_THREAD, value) };
    }

    /// The value is relative to the main thread's. A fixed one would put training ahead of messages in a node that runs under `nice`.
    pub(super) fn lower() {
        set_nice(nice(THIS_THREAD).max(nice(std::process::id()) + INCREMENT));
    }

    #[cfg(test)]
    mod tests {
        use super::*;

        #[test]
        fn a_thread_gives_way_and_others_stay() {
            let before = nice(THIS_THREAD);
            // A pool's threads start at the lowered priority of the thread that creates them.
            for start in before..=19 {
                let trains = std::thread::spawn(move || {
                    set_nice(start);
                    crate::give_way();
                    nice(THIS_THREAD)
                });
                assert_eq!(trains.join().unwrap(), (before + 9).clamp(start, 19));
            }
            assert_eq!(nice(THIS_THREAD), before);
        }
    }
}

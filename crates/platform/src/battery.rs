//! Whether a battery powers the machine. Linux says so in three files, which saves compiling a library for it.

#[cfg(not(target_os = "linux"))]
pub(crate) fn is_discharging() -> Option<bool> {
    use starship_battery::{Manager, State};
    let mut batteries = Manager::new().ok()?.batteries().ok()?;
    batteries.try_fold(false, |any, battery| {
        Some(any || matches!(battery.ok()?.state(), State::Discharging | State::Empty))
    })
}

#[cfg(target_os = "linux")]
pub(crate) fn is_discharging() -> Option<bool> {
    any_discharges("/sys/class/power_supply".as_ref())
}

/// The kernel describes these files in `Documentation/ABI/testing/sysfs-class-power`.
#[cfg(target_os = "linux")]
fn any_discharges(supplies: &std::path::Path) -> Option<bool> {
    supplies.read_dir().ok()?.try_fold(false, |any, supply| {
        let supply = supply.ok()?.path();
        let read =
            |name| std::fs::read_to_string(supply.join(name)).unwrap_or_default().trim().to_lowercase();
        // The battery of a mouse or a headset has the scope "device".
        let powers_machine = read("type") == "battery" && matches!(&*read("scope"), "" | "system");
        Some(any || powers_machine && matches!(&*read("status"), "discharging" | "empty"))
    })
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn only_a_discharging_battery_of_the_machine_counts() {
        let folder = tempfile::tempdir().unwrap();
        assert_eq!(any_discharges(&folder.path().join("missing")), None);
        assert_eq!(any_discharges(folder.path()), Some(false));
        for (name, files, expected) in [
            ("AC", "type=Mains", false),
            ("mouse", "type=Battery,scope=Device,status=Discharging", false),
            ("BAT0", "type=Battery,status=Not charging", false),
            ("BAT1", "type=Battery,status=Discharging", true),
        ] {
            let supply = folder.path().join(name);
            std::fs::create_dir(&supply).unwrap();
            for (file, text) in files.split(',').filter_map(|pair| pair.split_once('=')) {
                std::fs::write(supply.join(file), format!("{text}\n")).unwrap();
            }
            assert_eq!(any_discharges(folder.path()), Some(expected), "{name}");
        }
    }
}

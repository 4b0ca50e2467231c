//! Declarations of noise and of convergence.

use super::*;
use crate::agreed::manifest::{
    Column, Kind, Label, Rows, STRICT_RULES, Scale, Schema, SiteSettings, Target, Weight,
};
use crate::agreed::membership::{Convergence, Declaration, Noise};

const NOISE: Option<Noise> = Some(Noise { per_record: true, epsilon: 8.0_f32.to_bits() });

struct Sites {
    charter: Charter,
    state: State,
    signers: [Signer; 4],
}

impl Sites {
    /// Three sites, and a fourth that has not joined.
    fn new(rules: u32, stop_at: Option<u64>) -> Sites {
        let signers = [1, 2, 3, 4].map(|n| Signer::from_seed([n; 32]));
        let schema = Schema {
            label: Label { name: "y".into(), holds: Target::Classes(vec!["a".into(), "b".into()]) },
            gaps: Default::default(),
            columns: vec![Column {
                name: "x".into(),
                holds: Kind::Number(Scale { middle: 0.0, spread: 1.0 }),
            }],
            balanced: false,
        };
        let data =
            Data::Table { schema, rows: Rows::Sites(SiteSettings { weight: Weight::Equal, start_with: 1 }) };
        let preset = Manifest::preset_of_rows(Model::named("mlp:1-2-2").unwrap());
        let manifest = preset.manifest(Committee::SoleVoter { key: signers[0].key() }, data);
        let charter = Charter::new(Manifest { name: "sites".into(), rules, stop_at, ..manifest }).unwrap();
        let mut sites = Sites { state: charter.genesis_state(), charter, signers };
        sites.apply([sites.join(1), sites.join(2)]).unwrap();
        sites
    }

    fn scope(&self) -> Scope {
        Scope { session: self.charter.session, generation: 0 }
    }

    fn apply<const N: usize>(&mut self, items: [Item; N]) -> Result<(), Invalid> {
        let plan =
            check(&self.charter, Parent { state: &self.state, hash: Hash::of(b"the parent") }, &items)?;
        self.state.control = plan.control;
        Ok(())
    }

    fn join(&self, site: usize) -> Item {
        let join = Join { height: self.state.control.height, admittance: None };
        Item::Join(self.signers[site].seal(Domain::Join, self.scope(), join))
    }

    fn declare(&self, site: usize, noise: Option<Noise>, converged: bool) -> Item {
        let convergence = if converged { Convergence::Reached } else { Convergence::Pending };
        let declaration = Declaration { height: self.state.control.height, noise, convergence };
        Item::Declare(self.signers[site].seal(Domain::Declaration, self.scope(), declaration))
    }

    /// Closes a slot, and returns whether training has stopped then.
    fn close(&mut self) -> Result<bool, Invalid> {
        self.apply([Item::Close(Closing { slot: self.state.control.next_slot(), counted: Vec::new() })])?;
        Ok(self.state.control.has_converged())
    }
}

#[test]
fn training_stops_between_slots_once_half_of_the_sites_without_noise_agree() {
    let mut sites = Sites::new(STRICT_RULES, None);
    sites.apply([sites.declare(0, None, true)]).unwrap();
    assert_eq!(sites.close(), Ok(false), "one of three");
    sites.apply([sites.declare(1, NOISE, false)]).unwrap();
    assert!(!sites.state.control.has_converged());
    assert_eq!(sites.close(), Ok(true), "one of two");
    assert!(matches!(sites.close(), Err(Invalid::SlotNotOpen(_))));
    let control = ControlPage::from_bytes(&sites.state.control.to_bytes()).unwrap();
    assert!(control.has_converged() && control.declaration(&sites.signers[1].key()).unwrap().noise == NOISE);
}

#[test]
fn a_new_site_or_a_request_restarts_training_and_voids_earlier_declarations() {
    let mut sites = Sites::new(STRICT_RULES, None);
    for joins in [false, true] {
        let late = sites.declare(2, None, true);
        sites.apply([sites.declare(0, None, true), sites.declare(1, None, true)]).unwrap();
        assert_eq!(sites.close(), Ok(true));
        sites.apply([if joins { sites.join(3) } else { sites.declare(1, None, false) }]).unwrap();
        assert_eq!(sites.state.control.schedule_start().height, sites.state.control.height);
        assert!(sites.apply([late]).is_err());
        assert_eq!(sites.close(), Ok(false));
    }
}

#[test]
fn a_declaration_needs_a_member_the_right_rules_and_news() {
    let mut sites = Sites::new(STRICT_RULES, Some(1000));
    for wrong in [sites.declare(3, NOISE, false), sites.declare(0, None, false), sites.declare(0, None, true)]
    {
        assert!(sites.apply([wrong]).is_err());
    }
    let first = sites.declare(0, NOISE, false);
    sites.apply([first.clone()]).unwrap();
    sites.apply([sites.declare(0, None, false)]).unwrap();
    assert!(sites.apply([first]).is_err(), "a replay");
    let mut older = Sites::new(5, None);
    assert!(older.apply([older.declare(0, NOISE, false)]).is_err());
}

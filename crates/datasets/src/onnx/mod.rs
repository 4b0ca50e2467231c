//! Exports a tabular model to ONNX, including its preprocessing. The graph has one input per column and takes raw
//! values.
//!
//! Numbers and dates (days since 1970) are `float`, with NaN for missing values, and categories are `string`. All have
//! shape (N, 1). A classifier's outputs are `class` and `probabilities`, and a regression's is `value`.

mod format;
mod spellings;

use std::collections::BTreeMap;

use driftless_protocol::agreed::manifest::{Kind, Scale, Schema, Target};
use prost::Message;

use crate::inputs::{bounds, input_limit};
use crate::reading::Reading;
use crate::spelling::key;
use format::{
    Attribute, Dimension, Entry, FLOAT, Graph, INT64, Model, Node, OperatorSet, STRING, Tensor, TensorKind,
    TensorShape, Value,
};
use spellings::Spellings;

/// The operator set of ONNX 1.12, which all recent runtimes support.
const OPERATORS: i64 = 17;
const LEARNING_OPERATORS: i64 = 3;
const LEARNING: &str = "ai.onnx.ml";

/// One layer of the model.
#[derive(Clone, Debug, PartialEq)]
pub enum Layer {
    /// A product with a weight (outputs, inputs), plus a bias.
    Dense {
        /// Row-major.
        weight: Vec<f32>,
        /// One for each output.
        bias: Vec<f32>,
    },
    /// ReLU.
    Relu,
    /// Reshapes rows to images of (channels, side, side).
    Image {
        /// Planes.
        channels: usize,
        /// Rows and columns.
        side: usize,
    },
    /// A 3 x 3 convolution of padded images, with a weight (outputs, inputs, 3, 3) and a bias.
    Convolution {
        /// Row-major.
        weight: Vec<f32>,
        /// One for each output.
        bias: Vec<f32>,
    },
    /// 2 x 2 max pooling.
    Pool,
    /// Flattens images to rows.
    Flat,
}

/// Encodes the model as an ONNX file. `about` becomes its metadata.
///
/// The model also takes the values that a site maps to the session's. With `class_shares`, the class is the one whose probability
/// is highest relative to its share.
#[must_use]
pub fn onnx(
    schema: &Schema,
    reading: &Reading,
    layers: &[Layer],
    class_shares: Option<&[f32]>,
    about: &[(&str, String)],
) -> Vec<u8> {
    let mut writer = Writer { schema, reading, graph: Graph::default(), names: 0 };
    let parts: Vec<String> =
        schema.columns.iter().filter_map(|column| writer.column(&column.name, &column.holds)).collect();
    let parts: Vec<&str> = parts.iter().map(String::as_str).collect();
    let mut last = writer.node("Concat", &parts, vec![int("axis", 1)]);
    for layer in layers {
        last = writer.layer(layer, &last);
    }
    writer.outputs(&schema.label.holds, class_shares, &last);
    let entry = |(key, value): &(&str, String)| Entry { key: (*key).to_owned(), value: value.clone() };
    let set = |domain: &str, version| OperatorSet { domain: domain.to_owned(), version };
    let model = Model {
        ir_version: 8,
        producer_name: "driftless".into(),
        doc_string: format!("learns {}", schema.label.name),
        graph: Some(Graph { name: "table".into(), ..writer.graph }),
        opset_import: vec![set("", OPERATORS), set(LEARNING, LEARNING_OPERATORS)],
        metadata_props: about.iter().map(entry).collect(),
    };
    model.encode_to_vec()
}

/// The name of an output or another value in the graph: `name`, with underscores appended while a column has it.
#[must_use]
pub fn output_name(schema: &Schema, name: &str) -> String {
    let mut name = name.to_owned();
    while schema.columns.iter().any(|column| column.name == name) {
        name.push('_');
    }
    name
}

struct Writer<'s> {
    schema: &'s Schema,
    reading: &'s Reading,
    graph: Graph,
    names: usize,
}

fn int(name: &str, i: i64) -> Attribute {
    Attribute { name: name.into(), i, kind: 2, ..Attribute::default() }
}

fn ints(name: &str, ints: &[i64]) -> Attribute {
    Attribute { name: name.into(), ints: ints.into(), kind: 7, ..Attribute::default() }
}

fn string(name: &str, text: &str) -> Attribute {
    Attribute { name: name.into(), s: text.into(), kind: 3, ..Attribute::default() }
}

fn strings(name: &str, strings: &[String]) -> Attribute {
    let strings = strings.iter().map(|text| text.clone().into_bytes()).collect();
    Attribute { name: name.into(), strings, kind: 8, ..Attribute::default() }
}

fn value(name: &str, elem_type: i32, sizes: &[Option<i64>]) -> Value {
    let dimension = |size: &Option<i64>| match size {
        Some(size) => Dimension { value: Some(*size), name: None },
        None => Dimension { value: None, name: Some("rows".into()) },
    };
    let shape = Some(TensorShape { dim: sizes.iter().map(dimension).collect() });
    Value { name: name.into(), kind: Some(format::Kind { tensor: Some(TensorKind { elem_type, shape }) }) }
}

impl Writer<'_> {
    /// A name that no column has.
    fn name(&mut self) -> String {
        self.names += 1;
        output_name(self.schema, &format!("/{}", self.names))
    }

    fn add(
        &mut self,
        op_type: &str,
        domain: &str,
        input: &[&str],
        attribute: Vec<Attribute>,
        output: String,
    ) {
        let input = input.iter().map(|name| (*name).to_owned()).collect();
        let (op_type, domain) = (op_type.into(), domain.into());
        self.graph.node.push(Node { input, output: vec![output], op_type, attribute, domain });
    }

    fn node(&mut self, op_type: &str, input: &[&str], attribute: Vec<Attribute>) -> String {
        let output = self.name();
        self.add(op_type, "", input, attribute, output.clone());
        output
    }

    fn floats(&mut self, dims: &[usize], float_data: Vec<f32>) -> String {
        let name = self.name();
        let dims = dims.iter().map(|size| *size as i64).collect();
        let tensor = Tensor { dims, data_type: FLOAT, float_data, name: name.clone(), ..Tensor::default() };
        self.graph.initializer.push(tensor);
        name
    }

    /// The standardized value and the bins of a numeric column, which are all zero for a missing value.
    fn scaled(&mut self, input: &str, kind: &Kind) -> String {
        let limit = input_limit(self.schema, self.reading.dialect, self.reading.is_exact);
        let whole = kind.scale().map(|scale| (scale, bounds(kind, limit), 0.0));
        let parts: Vec<(Scale, [f32; 2], f32)> =
            whole.into_iter().chain(kind.ramps().map(|(bin, offset)| (bin, [-1.0, 1.0], offset))).collect();
        let mut last = input.to_owned();
        for (step, operation) in ["Sub", "Div", "Max", "Min", "Add"].into_iter().enumerate() {
            let operands = parts
                .iter()
                .map(|(scale, [low, high], offset)| [scale.middle, scale.spread, *low, *high, *offset][step]);
            let operand = self.floats(&[1, parts.len()], operands.collect());
            last = self.node(operation, &[&last, &operand], Vec::new());
        }
        let (missing, zero) = (self.node("IsNaN", &[input], Vec::new()), self.floats(&[], vec![0.0]));
        self.node("Where", &[&missing, &zero, &last], Vec::new())
    }

    /// Replaces the numbers that a site maps to others, or to a missing value.
    fn mapped_numbers(&mut self, input: &str, mapped: &[(&str, &str)]) -> String {
        let mut last = input.to_owned();
        for (own, value) in mapped
            .iter()
            .filter_map(|(own, value)| Some((own.parse().ok()?, value.parse().unwrap_or(f32::NAN))))
        {
            let [own, value] = [own, value].map(|number| self.floats(&[], vec![number]));
            let is_own = self.node("Equal", &[input, &own], Vec::new());
            last = self.node("Where", &[&is_own, &value, &last], Vec::new());
        }
        last
    }

    fn look_up(&mut self, input: &str, table: BTreeMap<String, f32>, default: f32) -> String {
        let (keys, floats): (Vec<String>, Vec<f32>) = table.into_iter().unzip();
        let default = Attribute { name: "default_float".into(), f: default, kind: 1, ..Attribute::default() };
        let values = Attribute { name: "values_floats".into(), floats, kind: 6, ..Attribute::default() };
        let output = self.name();
        self.add(
            "LabelEncoder",
            LEARNING,
            &[input],
            vec![strings("keys_strings", &keys), values, default],
            output.clone(),
        );
        output
    }

    fn reshaped(&mut self, input: &str, int64_data: Vec<i64>) -> String {
        let (name, dims) = (self.name(), vec![int64_data.len() as i64]);
        self.graph.initializer.push(Tensor {
            dims,
            data_type: INT64,
            int64_data,
            name: name.clone(),
            ..Tensor::default()
        });
        self.node("Reshape", &[input, &name], Vec::new())
    }

    /// The index of each row's category.
    fn category(&mut self, input: &str, Spellings { exact, lowered, unlisted }: Spellings) -> String {
        // The default locale is not installed everywhere.
        let (flat, options) = (
            self.reshaped(input, vec![-1]),
            vec![string("case_change_action", "LOWER"), string("locale", "C")],
        );
        let lower = self.node("StringNormalizer", &[&flat], options);
        let lower = self.reshaped(&lower, vec![-1, 1]);
        let (exact, lowered) =
            (self.look_up(input, exact, f32::NAN), self.look_up(&lower, lowered, unlisted));
        let is_unknown = self.node("IsNaN", &[&exact], Vec::new());
        self.node("Where", &[&is_unknown, &lowered, &exact], Vec::new())
    }

    /// A column's input, as the model takes it, if it is one.
    fn column(&mut self, name: &str, kind: &Kind) -> Option<String> {
        let mapped = self.reading.mapped_values().filter(|[column, ..]| key(column) == key(name));
        let mapped: Vec<(&str, &str)> = mapped.map(|[_, own, value]| (own, value)).collect();
        let words = match kind {
            Kind::Number(_) | Kind::Date(_) | Kind::Binned(_) => {
                self.graph.input.push(value(name, FLOAT, &[None, Some(1)]));
                let numbers = self.mapped_numbers(name, &mapped);
                return Some(self.scaled(&numbers, kind));
            }
            Kind::Category(words) => words,
            Kind::Group | Kind::Ignored | Kind::Time(_) => return None,
        };
        self.graph.input.push(value(name, STRING, &[None, Some(1)]));
        let position = self.category(name, Spellings::of(words, &mapped, self.reading.dialect));
        let all = self.floats(&[1, words.len()], (0..words.len()).map(|position| position as f32).collect());
        let same = self.node("Equal", &[&position, &all], Vec::new());
        Some(self.node("Cast", &[&same], vec![int("to", FLOAT.into())]))
    }

    fn layer(&mut self, layer: &Layer, input: &str) -> String {
        match layer {
            Layer::Dense { weight, bias } => {
                let weight = self.floats(&[bias.len(), weight.len() / bias.len().max(1)], weight.clone());
                let bias = self.floats(&[bias.len()], bias.clone());
                self.node("Gemm", &[input, &weight, &bias], vec![int("transB", 1)])
            }
            Layer::Relu => self.node("Relu", &[input], Vec::new()),
            Layer::Image { channels, side } => {
                self.reshaped(input, vec![-1, *channels as i64, *side as i64, *side as i64])
            }
            Layer::Convolution { weight, bias } => {
                let inputs = weight.len() / (9 * bias.len().max(1));
                let weight = self.floats(&[bias.len(), inputs, 3, 3], weight.clone());
                let bias = self.floats(&[bias.len()], bias.clone());
                self.node("Conv", &[input, &weight, &bias], vec![ints("pads", &[1; 4])])
            }
            Layer::Pool => {
                let twice = [ints("kernel_shape", &[2, 2]), ints("strides", &[2, 2])];
                self.node("MaxPool", &[input], twice.into())
            }
            Layer::Flat => self.node("Flatten", &[input], Vec::new()),
        }
    }

    fn outputs(&mut self, target: &Target, class_shares: Option<&[f32]>, last: &str) {
        let [class, probabilities, number] =
            ["class", "probabilities", "value"].map(|name| output_name(self.schema, name));
        match target {
            Target::Classes(names) => {
                let count = names.len() as i64;
                self.add("Softmax", "", &[last], vec![int("axis", 1)], probabilities.clone());
                let scores = class_shares.map_or(last.to_owned(), |shares| {
                    let shares = self.floats(&[1, shares.len()], shares.to_vec());
                    self.node("Div", &[&probabilities, &shares], Vec::new())
                });
                let likeliest = self.node("ArgMax", &[&scores], vec![int("axis", 1), int("keepdims", 0)]);
                let keys: Vec<i64> = (0..count).collect();
                let names = vec![ints("keys_int64s", &keys), strings("values_strings", names)];
                self.add("LabelEncoder", LEARNING, &[&likeliest], names, class.clone());
                self.graph.output =
                    vec![value(&class, STRING, &[None]), value(&probabilities, FLOAT, &[None, Some(count)])];
            }
            Target::Value(scale) => {
                let (spread, middle) =
                    (self.floats(&[], vec![scale.spread]), self.floats(&[], vec![scale.middle]));
                let wide = self.node("Mul", &[last, &spread], Vec::new());
                self.add("Add", "", &[&wide, &middle], Vec::new(), number.clone());
                self.graph.output = vec![value(&number, FLOAT, &[None, Some(1)])];
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use driftless_protocol::agreed::manifest::{Column, Gaps, Label};

    /// Compares with the format's own field numbers: tag and length, then the field.
    #[test]
    fn a_file_begins_as_onnx_does_and_names_its_columns() {
        let scale = Scale { middle: 1.0, spread: 2.0 };
        let column = |name: &str, holds| Column { name: name.into(), holds };
        let words = vec!["F".to_owned(), "M".to_owned()];
        let schema = Schema {
            label: Label { name: "again".into(), holds: Target::Classes(vec!["no".into(), "yes".into()]) },
            gaps: Gaps::Refused,
            balanced: false,
            columns: vec![column("class", Kind::Number(scale)), column("/1", Kind::Category(words))],
        };
        let dense = Layer::Dense { weight: vec![0.5; 6], bias: vec![0.0; 2] };
        let bytes = onnx(&schema, &Reading::default(), &[dense], None, &[("session", "abc".into())]);
        assert_eq!(bytes[..13], *b"\x08\x08\x12\x09driftless");
        let model = Model::decode(&bytes[..]).unwrap();
        let graph = model.graph.unwrap();
        let inputs: Vec<&str> = graph.input.iter().map(|input| input.name.as_str()).collect();
        let outputs: Vec<&str> = graph.output.iter().map(|output| output.name.as_str()).collect();
        assert_eq!((inputs, outputs), (vec!["class", "/1"], vec!["class_", "probabilities"]));
        // Every node's inputs are defined before it, and no name is defined twice.
        let mut known: Vec<&str> = graph.input.iter().map(|input| input.name.as_str()).collect();
        known.extend(graph.initializer.iter().map(|tensor| tensor.name.as_str()));
        for node in &graph.node {
            assert!(node.input.iter().all(|input| known.contains(&input.as_str())), "{node:?}");
            assert!(node.output.iter().all(|output| !known.contains(&output.as_str())), "{node:?}");
            known.extend(node.output.iter().map(String::as_str));
        }
    }
}

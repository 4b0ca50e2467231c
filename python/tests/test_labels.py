"""Sites agree on what their class numbers and tokens mean."""

from types import SimpleNamespace

import pytest
from helpers import create, in_background, linear, regression, train
from torch.utils.data import Subset
from transformers import AutoTokenizer

import driftless
from driftless._labels import labels_of


def with_classes(*names):
    dataset = regression(64)
    dataset.classes = list(names)
    return Subset(dataset, range(64))


def test_a_site_with_other_classes_is_refused_and_learns_none_of_the_names(folders):
    first, second = linear(), linear()
    creator = create(folders[0], *first, dataset_size=64, private=True, start_with=2)
    trained = in_background(train, creator, *first, with_classes("apple", "birch", "cedar"))
    for names in (["apple", "cedar"], ["birch", "apple", "cedar"]):
        with pytest.raises(driftless.DriftlessError, match="classes are not the session's"):
            train(driftless.join(creator.invitation, *second, dir=folders[1]), *second, with_classes(*names))
    joiner = driftless.join(creator.invitation, *second, dir=folders[1])
    assert train(joiner, *second, with_classes("apple", "birch", "cedar")) and trained.result()
    assert not [path for path in folders[1].rglob("*") if path.is_file() and b"birch" in path.read_bytes()]


def test_the_lists_of_a_model_a_dataset_and_a_tokenizer_are_found(pretrained):
    model, tokenizer = linear()[0], AutoTokenizer.from_pretrained(pretrained)
    dataset = SimpleNamespace(features={"text": object(), "label": SimpleNamespace(names=["no", "yes"])})
    model.config = SimpleNamespace(label2id={"yes": 0, "no": 1})
    found = labels_of(model, dataset, tokenizer, has_own_head=False)
    assert (found["classes"], found["label2id"]) == ([("0", "no"), ("1", "yes")], [("0", "yes"), ("1", "no")])
    assert len(found["vocabulary"]) == 257 and list(labels_of(model, dataset, tokenizer, True)) == ["vocabulary"]
    model.config.label2id = {"LABEL_0": 0, "LABEL_1": 1}
    assert not labels_of(model, SimpleNamespace(classes=[0, 1, 1, 0]), None, has_own_head=False)

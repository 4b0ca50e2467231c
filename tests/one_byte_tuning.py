"""Four real nodes fine-tune distilgpt2 with one byte per sample, on a prompted classification of generated reviews."""

import json
import random
from itertools import product
from pathlib import Path

from findings import Figure, Findings, results, within
from real_sessions import LOCAL, Node, finish

ADJECTIVES = {
    "great": "superb lovely brilliant charming wonderful clever delightful moving",
    "terrible": "dull boring clumsy tedious dreadful stupid lifeless messy",
}
TRAINING_NOUNS = "film plot cast story script show book play scene song game speech poem drama comedy concert"
HELD_OUT_NOUNS = "movie novel sequel performance"
# Both methods take about 1,150 forward passes, over batches of 32 tokens.
TOKENS = {"fzoo": 4096, "spsa": 2304}


def write_reviews(path: str, nouns: str) -> None:
    reviews = [
        {"prompt": f"A {adjective} {noun}. It was", "completion": f" {label}"}
        for label, adjectives in ADJECTIVES.items()
        for adjective, noun in product(adjectives.split(), nouns.split())
    ]
    random.Random(1).shuffle(reviews)
    Path(path).write_text("".join(json.dumps(review) + "\n" for review in reviews))


def sent_while_training(node: Node) -> int:
    """The bytes from a node's first step to the last block, which leaves out the download of the model."""
    return int(node.all("block")[-1]["bytes_sent"] - node.all("trained")[0]["bytes_sent"])


def distilgpt2(method: str) -> Findings:
    write_reviews("reviews.jsonl", TRAINING_NOUNS)
    write_reviews("held-out.jsonl", HELD_OUT_NOUNS)
    task = f"--from=distilbert/distilgpt2 --data=reviews.jsonl --lora --method={method} --batch=2 --seed=1"
    creator = Node("creator", ["driftless"], f"new reviews {task} --tokens={TOKENS[method]} --min-members=4 {LOCAL}")
    invitation = creator.until("founded")["invitation"]
    nodes = [creator, *(Node(f"member-{n}", ["driftless"], f"join {invitation} --yes {LOCAL}") for n in range(3))]
    yield from finish(nodes)

    blocks = creator.all("block")
    yield from within("members in one batch", max(block["counted"] for block in blocks), 4, 4)
    yield Figure("bytes of updates", sum(block["counted_bytes"] for block in blocks))
    yield Figure("kilobytes sent", sum(map(sent_while_training, nodes)) / 1e3)
    found = results("driftless --dir=creator eval reviews --data=held-out.jsonl --threads=1")[-1]
    yield Figure("loss before", found["loss_before"])
    yield from within("loss", found["loss"], 0, found["loss_before"] - 1)

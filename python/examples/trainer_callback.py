"""Federated fine-tuning with the `Trainer` of transformers. Each site has its own text.

python trainer_callback.py distilbert/distilgpt2 ours.txt --out model --sites 2     # creates the session
python trainer_callback.py distilbert/distilgpt2 theirs.txt --out model --join INVITATION
"""

import argparse
from pathlib import Path

import torch
from transformers import AutoModelForCausalLM, AutoTokenizer, Trainer, TrainingArguments

from driftless.callback import DriftlessCallback


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("model", help="a name on the Hugging Face Hub, or a folder")
    parser.add_argument("text", type=Path)
    parser.add_argument("--out", required=True)
    parser.add_argument("--join", metavar="INVITATION")
    parser.add_argument("--sites", type=int, default=1, help="wait for this many sites")
    parser.add_argument("--context", type=int, default=128)
    parser.add_argument("--dir", help="the data folder")
    args = parser.parse_args()

    tokens = torch.tensor(AutoTokenizer.from_pretrained(args.model).encode(args.text.read_text(), verbose=False))
    dataset = [{"input_ids": ids, "labels": ids} for ids in tokens.unfold(0, args.context, args.context)]
    model = AutoModelForCausalLM.from_pretrained(args.model, dtype=torch.float32)
    if args.join:
        callback = DriftlessCallback.join(args.join, dir=args.dir)
    else:
        callback = DriftlessCallback.create("sites", start_with=args.sites, dir=args.dir)
    # The session is as long as the creator's run, and the callback keeps the checkpoints.
    settings = TrainingArguments(args.out, num_train_epochs=1, save_strategy="no", logging_steps=10, disable_tqdm=True)
    trainer = Trainer(model, settings, train_dataset=dataset, callbacks=[callback])
    with callback:
        trainer.train()
    trainer.save_model()
    print(f"digest {callback.peer.digest if callback.peer else None}")


if __name__ == "__main__":
    main()

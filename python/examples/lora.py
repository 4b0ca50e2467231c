"""Fine-tunes a Hugging Face model with PEFT's LoRA. Only the adapters are exchanged.

python lora.py distilbert/distilgpt2 plays.txt --out adapters                     # creates the session
python lora.py distilbert/distilgpt2 plays.txt --out adapters --join INVITATION
"""

import argparse
from pathlib import Path

import torch
from peft import LoraConfig, get_peft_model
from torch.utils.data import TensorDataset
from transformers import AutoModelForCausalLM, AutoTokenizer

import driftless


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("model", help="a name on the Hugging Face Hub, or a folder")
    parser.add_argument("text", type=Path)
    parser.add_argument("--out", required=True)
    parser.add_argument("--join", metavar="INVITATION")
    parser.add_argument("--context", type=int, default=128)
    parser.add_argument("--dir", help="the data folder")
    args = parser.parse_args()

    device = torch.accelerator.current_accelerator(check_available=True) or torch.device("cpu")
    tokens = torch.tensor(AutoTokenizer.from_pretrained(args.model).encode(args.text.read_text(), verbose=False))
    dataset = TensorDataset(tokens.unfold(0, args.context, args.context))
    # The frozen base may be in bfloat16. PEFT keeps the adapters in float32.
    base = AutoModelForCausalLM.from_pretrained(args.model)
    model = get_peft_model(base, LoraConfig(r=8, target_modules="all-linear")).to(device).train()
    optimizer = torch.optim.AdamW([tensor for tensor in model.parameters() if tensor.requires_grad], lr=5e-4)

    if args.join:
        peer = driftless.join(args.join, model, optimizer, dir=args.dir)
    else:
        options = {"epochs": 1, "dir": args.dir}
        peer = driftless.create("lora", model, optimizer, dataset_size=len(dataset), batch_size=4, **options)
        print(peer.invitation, flush=True)
    with peer:
        for (ids,) in peer.batches(dataset):
            loss = model(input_ids=ids.to(device), labels=ids.to(device)).loss
            optimizer.zero_grad()
            loss.backward()
            optimizer.step()
            peer.step(loss)
    model.save_pretrained(args.out)
    print(f"digest {peer.digest}")


if __name__ == "__main__":
    main()

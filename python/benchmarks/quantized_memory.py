"""Compares the peak memory of LoRA on a 4-bit base: the PyTorch engine with its node, and PEFT with bitsandbytes.

Both take steps of 2 x 128 tokens on the CPU, with adapters of rank 16. It needs Linux and bitsandbytes.
"""

import argparse
import json
import os
import re
import subprocess
import sys
import tempfile
from pathlib import Path

ROOT = Path(__file__).parents[2]
BATCH, CONTEXT, BOUND = 2, 128, 1.3
NODE = ["--listen=127.0.0.1:0", "--no-upnp", "--threads=1"]


def peak_of(pid: int | str) -> int:
    (kilobytes,) = re.findall(r"VmHWM:\s*(\d+)", Path(f"/proc/{pid}/status").read_text())
    return 1024 * int(kilobytes)


def with_peft(folder: Path) -> int:
    import torch
    from peft import LoraConfig, get_peft_model
    from transformers import AutoModelForCausalLM, BitsAndBytesConfig

    nf4 = BitsAndBytesConfig(load_in_4bit=True, bnb_4bit_quant_type="nf4")
    base = AutoModelForCausalLM.from_pretrained(folder, quantization_config=nf4, device_map="cpu", dtype=torch.float32)
    model = get_peft_model(base, LoraConfig(r=16, target_modules="all-linear"))
    optimizer = torch.optim.AdamW(one for one in model.parameters() if one.requires_grad)
    for ids in torch.randint(1000, (2, BATCH, CONTEXT)):
        model(input_ids=ids, labels=ids, use_cache=False).loss.backward()
        optimizer.step()
        optimizer.zero_grad()
    return peak_of("self")


def with_driftless(model: Path, folder: str) -> tuple[int, int]:
    """The peaks of the script and of its node, once one of its updates was counted."""
    data = ROOT / "compute/data/tinyshakespeare.txt"
    new = f"new test --lora --base-bits=4 --batch={BATCH} --context={CONTEXT} --period=10 --device=cpu"
    words = ["driftless", "--json", f"--dir={folder}/creator", *new.split(), f"--from={model}", f"--data={data}", *NODE]
    with subprocess.Popen(words, stdout=subprocess.PIPE) as creator:
        events = map(json.loads, creator.stdout or [])
        invitation = next(event["invitation"] for event in events if event["event"] == "founded")
        # The creator only votes.
        subprocess.run(["driftless", "pause", f"--dir={folder}/creator"], capture_output=True, check=True)
        join = [sys.executable, "-m", "driftless", "join", invitation, f"--dir={folder}/joiner", "--device=cpu", *NODE]
        with subprocess.Popen(join, stdout=subprocess.DEVNULL) as script:
            try:
                next(event for event in events if event["event"] == "block" and event["counted"])
                (node,) = Path(f"/proc/{script.pid}/task/{script.pid}/children").read_text().split()
                return peak_of(script.pid), peak_of(node)
            finally:
                subprocess.run(["driftless", "stop", f"--dir={folder}/joiner"], capture_output=True)
                creator.kill()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("model", type=Path, help="a folder with a Llama-style model")
    model = parser.parse_args().model
    os.environ["OMP_NUM_THREADS"] = "1"
    with tempfile.TemporaryDirectory() as folder:
        script, node = with_driftless(model, folder)
    peft = with_peft(model)
    print(f"PEFT {peft / 1e9:.2f} GB; Driftless {script / 1e9:.2f} GB and {node / 1e9:.2f} GB for its node", end=": ")
    print(f"{(script + node) / peft:.2f} times")
    if script + node > BOUND * peft:
        raise SystemExit(f"that is above {BOUND}")


if __name__ == "__main__":
    main()

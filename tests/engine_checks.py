"""The checks of `./test long` for the CPU and GPU engines."""

import math
import os
import re
import subprocess
from pathlib import Path

from builds import cargo
from findings import Findings, results, run, within
from long_checks import download_smollm2, install
from needs import ROOT

VALIDATION_LAYER = "/usr/share/vulkan/explicit_layer.d/VkLayer_khronos_validation.json"


def build_unit_tests() -> None:
    subprocess.run(cargo("test", "--lib", "--no-run"), cwd=ROOT, check=True)


def unit_tests(filters: str, environment: dict[str, str]) -> str:
    """The output of unit tests, including ignored ones. They must pass."""
    tests = cargo("test", "--lib", "--", "--include-ignored", "--show-output", *filters.split())
    done = subprocess.run(tests, cwd=ROOT, env=os.environ | environment, stdout=subprocess.PIPE, text=True)
    print(done.stdout)
    done.check_returncode()
    return done.stdout


def gpu() -> Findings:
    """A test passes in spite of the validation layer's errors, so they are counted in its output."""
    settings = Path("vk_layer_settings.txt").resolve()
    lines = ("debug_action = VK_DBG_LAYER_ACTION_LOG_MSG", "report_flags = error,info")
    settings.write_text("".join(f"khronos_validation.{line}\n" for line in lines))
    layer = {"VK_INSTANCE_LAYERS": "VK_LAYER_KHRONOS_validation", "VK_LAYER_SETTINGS_PATH": str(settings)}
    # Older layers reject debug information that names WGSL as the source language.
    layer["WGPU_DEBUG"] = "0"
    output = unit_tests("gpu:: --skip=spirv --skip=end_at_the_loss --skip=every_fault", layer)
    yield from within("errors of Vulkan's validation layer", output.count("Validation Error"), 0, 0)
    if "Validation Layer Active" not in output:
        yield "the validation layer was not loaded"


def gpu_self_test() -> Findings:
    """Debian's software renderer has no cooperative matrices, and conda-forge's does."""
    yield from run("micromamba create --quiet --yes --prefix ./mesa --channel conda-forge mesa-lavapipe>=26.2")
    driver = next(Path("mesa/share/vulkan/icd.d").resolve().glob("lvp_icd*"))
    unit_tests("gpu::matmul cooperative_matrices_end_at every_fault", {"VK_DRIVER_FILES": str(driver)})


def gpu_compilers() -> Findings:
    unit_tests("gpu::spirv", {"SPIRV_FOLDER": os.getcwd()})
    yield from run("python3", ROOT / "tests/gpu_compilers.py", *sorted(Path().glob("*.spv")))


def against_pytorch() -> Findings:
    download_smollm2()
    yield from run(
        "python3",
        ROOT / "python/benchmarks/engines.py",
        "model",
        "--at-least=1",
        figures=[r"^--(?:model=)?(\S+): {ratio} times PyTorch, {speed} against"],
    )


def session_through_pytorch() -> Findings:
    install()
    script, text = ROOT / "python/benchmarks/session_speed.py", ROOT / "compute/data/tinyshakespeare.txt"
    yield from run("python3", script, text, figures=["PyTorch has {ratio} of .* differs by {loss_difference}"])


def exchanges(engine: str) -> Findings:
    install()
    figures = ["{blocked} s blocked, {cpu} s of CPU time, {memory} GB"]
    yield from run("python3", ROOT / "python/benchmarks/blocking.py", f"--engine={engine}", figures=figures)


def script_peers(check: str) -> Findings:
    install()
    figures = ["DDP reaches .* is worth {ddp}", "are worth {peers}, which is {percent}%"]
    yield from run("python3", ROOT / "python/benchmarks/scaling.py", *check.split(), figures=figures)


def torchft() -> Findings:
    folder = ROOT / "python/benchmarks/comparison"
    install(f"--constraint={folder / 'requirements.txt'}", "torchft")
    tuned = 'torchft {"outer_learning_rate": 1.0, "outer_momentum": 0.5}'
    figures = [r"^\| (\w+) .* \| {megabytes} \| {seconds} \| {loss} \|$"]
    yield from run("python3", folder / "run.py", "driftless {}", tuned, figures=figures)


def quantized_loss() -> Findings:
    download_smollm2()
    script, text = ROOT / "python/benchmarks/quantized.py", ROOT / "compute/data/tinyshakespeare.txt"
    yield from run("python3", script, "model", text, figures=["^(.+): {loss} nats"])


def quantized_memory() -> Findings:
    download_smollm2()
    install("bitsandbytes==0.51.0")
    figures = ["PEFT {peft} GB; Driftless {script} GB and {node} GB for its node: {ratio} times"]
    yield from run("python3", ROOT / "python/benchmarks/quantized_memory.py", "model", figures=figures)


def threads() -> Findings:
    output = unit_tests("speedups_are --test-threads=1", {})
    for model in ("gpt:tiny", "gpt:small"):
        (measured,) = re.findall(rf"{model} is (\S+) times", output)
        yield from within(f"speedup of {model} on two threads", float(measured), 1.8, math.inf)
    (predicted,) = re.findall(r"gpt:small .* and (\S+) on 16", output)
    yield from within("predicted speedup of gpt:small on 16 cores", float(predicted), 10, 16)


def bf16() -> Findings:
    (losses,) = re.findall(r"is (\S+) in f32, and (\S+) in bf16", unit_tests("bf16_ends_at", {}))
    yield from within("difference of the losses", float(losses[1]) - float(losses[0]), -0.01, 0.01)


def gpu_lora() -> Findings:
    """One block of SmolLM2-135M with a small vocabulary, since the whole model would take hours."""
    install()
    sizes = "vocab_size=256, hidden_size=576, intermediate_size=1536, num_attention_heads=9, num_key_value_heads=3"
    model = f"t.LlamaForCausalLM(t.LlamaConfig({sizes}, num_hidden_layers=1))"
    yield from run("python3 -c", f"import transformers as t; {model}.save_pretrained('model')")
    bench = "driftless bench --device=gpu --from=model --context=128 --batch=4 --seconds=1"
    full, lora = (results(bench, *flags)[0]["tokens_per_second"] for flags in ([], ["--lora=16"]))
    yield from within("time of a LoRA step against a full one", full / lora, 0, 0.8)

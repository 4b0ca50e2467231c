"""Makes the folders beside it with `transformers` (5.27) and PyTorch, and prints their losses for `tests/outside/transformers.rs`.

Random weights, away from special values such as gains of one; the Llama in several files of half precision.
"""
import torch
from transformers import (
    GPT2Config, GPT2LMHeadModel, LlamaConfig, LlamaForCausalLM, MistralConfig, MistralForCausalLM, Phi3Config,
    Phi3ForCausalLM, Qwen2Config, Qwen2ForCausalLM, Qwen3Config, Qwen3ForCausalLM, SmolLM3Config, SmolLM3ForCausalLM,
)

torch.manual_seed(7)
gpt2 = GPT2Config(
    vocab_size=16, n_positions=8, n_embd=8, n_layer=1, n_head=2, bos_token_id=0, eos_token_id=0
)
llama = LlamaConfig(
    vocab_size=16, hidden_size=16, intermediate_size=12, num_hidden_layers=2, num_attention_heads=4,
    num_key_value_heads=2, max_position_embeddings=8, rms_norm_eps=1e-5, tie_word_embeddings=False,
    rope_parameters={"rope_type": "default", "rope_theta": 500.0},
)
tokens = torch.tensor([[(i * i + 3 * i) % 16 for i in range(9)], [(5 * i + 2) % 16 for i in range(9)]])
for name, model, dtype in [
    ("gpt2", GPT2LMHeadModel(gpt2), torch.float32),
    ("llama", LlamaForCausalLM(llama), torch.bfloat16),
]:
    with torch.no_grad():
        for parameter in model.parameters():
            parameter.add_(0.4 * torch.randn_like(parameter))
    model.to(dtype).save_pretrained(name, max_shard_size="3KB" if name == "llama" else "1GB")
    # Read again: a model that was narrowed keeps the angles of its positions so.
    for other in [{}, {"rms_norm_eps": 1e-3}] if name == "llama" else [{}]:
        model = type(model).from_pretrained(name, dtype=torch.float32, **other).eval()
        with torch.no_grad():
            logits = model(tokens[:, :-1]).logits.flatten(0, 1)
        print(name, other, torch.nn.functional.cross_entropy(logits, tokens[:, 1:].flatten()).item())

# Relatives of the Llama, each with what it alone has.
alike = dict(
    vocab_size=16, hidden_size=16, intermediate_size=12, num_hidden_layers=2, num_attention_heads=4, num_key_value_heads=2,
    max_position_embeddings=8, rope_theta=500.0,
)
llama3 = {
    "rope_type": "llama3", "rope_theta": 500.0, "factor": 8.0, "low_freq_factor": 1.0, "high_freq_factor": 4.0,
    "original_max_position_embeddings": 16,
}
for name, config, kind in [
    ("llama3", LlamaConfig(**{**alike, "max_position_embeddings": 32}, rope_parameters=llama3), LlamaForCausalLM),
    ("mistral", MistralConfig(**alike, head_dim=6, sliding_window=8), MistralForCausalLM),
    ("phi3", Phi3Config(**alike, sliding_window=8, pad_token_id=0, eos_token_id=2), Phi3ForCausalLM),
    ("qwen2", Qwen2Config(**alike, tie_word_embeddings=True), Qwen2ForCausalLM),
    ("qwen3", Qwen3Config(**alike, head_dim=8), Qwen3ForCausalLM),
    ("smollm3", SmolLM3Config(**alike, no_rope_layer_interval=2, pad_token_id=0), SmolLM3ForCausalLM),
]:
    torch.manual_seed(8)
    model = kind(config).eval()
    with torch.no_grad():
        for parameter in model.parameters():
            parameter.add_(0.4 * torch.randn_like(parameter))
        logits = model(tokens[:, :-1]).logits.flatten(0, 1)
    model.save_pretrained(name)
    print(name, torch.nn.functional.cross_entropy(logits, tokens[:, 1:].flatten()).item())

# Position encodings whose original context is 16. They are tried within it, and beyond.
longer = {**alike, "max_position_embeddings": 64, "num_attention_heads": 2, "num_key_value_heads": 1}
phi3 = dict(longer, original_max_position_embeddings=16, partial_rotary_factor=0.75, pad_token_id=0, eos_token_id=2)
longrope = {"rope_type": "longrope", "short_factor": [1.1, 1.3, 1.7], "long_factor": [1.5, 3.0, 9.0]}
yarn = {"rope_type": "yarn", "factor": 4.0, "original_max_position_embeddings": 16, "beta_fast": 1.1, "beta_slow": 0.05}
for name, config, kind in [
    ("partial", Phi3Config(**phi3), Phi3ForCausalLM),
    ("longrope", Phi3Config(**phi3, rope_parameters=longrope), Phi3ForCausalLM),
    ("yarn", Qwen3Config(**longer, head_dim=16, rope_parameters=yarn), Qwen3ForCausalLM),
]:
    torch.manual_seed(9)
    model = kind(config).eval()
    with torch.no_grad():
        for parameter in model.parameters():
            parameter.add_(0.4 * torch.randn_like(parameter))
        model.save_pretrained(name)
        for length in (16, 48):
            rows = torch.tensor([[(i * i + 3 * i) % 16, (5 * i + 2) % 16] for i in range(length + 1)]).T
            logits = model(rows[:, :-1]).logits.flatten(0, 1)
            print(name, length, torch.nn.functional.cross_entropy(logits, rows[:, 1:].flatten()).item())

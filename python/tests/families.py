"""Tiny random models of the families that only PyTorch trains."""

import json

import torch
import transformers
from safetensors.torch import load_file, save_file
from tokenizers import Tokenizer, decoders, models, pre_tokenizers

EOS, START, END = 256, 257, 258
TEXT = dict(vocab_size=272, hidden_size=32, intermediate_size=64, num_hidden_layers=2, max_position_embeddings=64)
TEXT |= dict(num_attention_heads=2, num_key_value_heads=1, head_dim=16)
TEXT |= dict(bos_token_id=EOS, eos_token_id=EOS, pad_token_id=EOS)
# LoRA freezes the output layer. With the default of 0.02 its logits stay below 0.7, and training stalls in some runs.
LARGE_WEIGHTS = dict(initializer_range=0.2)
DELTA = dict(linear_key_head_dim=8, linear_value_head_dim=8, linear_num_key_heads=2, linear_num_value_heads=2)
DELTA |= dict(layer_types=["linear_attention", "full_attention"])
MAMBA = dict(ssm_state_size=8, mamba_num_heads=4, mamba_head_dim=16, n_groups=1, chunk_size=8)
LOW_RANK = dict(q_lora_rank=16, o_lora_rank=16, o_groups=2, index_n_heads=2, index_head_dim=16)
VISION = dict(hidden_size=16, intermediate_size=16, patch_size=2)
VIT = VISION | dict(num_hidden_layers=1, num_attention_heads=2, image_size=8)
QWEN_VIT = VISION | dict(depth=1, num_heads=2, out_hidden_size=32, num_position_embeddings=16)
PROJECTOR = dict(vision_output_dim=16, projector_input_dim=16, projector_output_dim=16)
# The settings of each family's language model, and of its vision encoder if it has one.
FAMILIES = {
    "qwen3_5": (DELTA, QWEN_VIT),
    "qwen4": (DELTA | dict(hc_lowrank=8, indexer_n_heads=2, indexer_head_dim=16, indexer_budget=64), QWEN_VIT),
    "qwen3_moe": (dict(num_experts=4, num_experts_per_tok=2, moe_intermediate_size=16), None),
    "qwen3_vl": ({}, QWEN_VIT | dict(deepstack_visual_indexes=[0])),
    "gemma3": ({}, VIT),
    "gemma3_text": ({}, None),
    "gemma4": (
        dict(vocab_size_per_layer_input=272, hidden_size_per_layer_input=8, global_head_dim=16),
        VIT | dict(num_key_value_heads=2, head_dim=8, position_embedding_size=16, use_clipped_linears=True),
    ),
    "gpt_oss": (dict(num_local_experts=4, num_experts_per_tok=2), None),
    "mistral3": (dict(model_type="ministral3"), VIT | dict(model_type="pixtral", head_dim=8)),
    "llama4": (dict(num_local_experts=2, intermediate_size_mlp=64), VIT | PROJECTOR),
    "lfm2": (dict(layer_types=["conv", "full_attention"], block_multiple_of=16), None),
    "granite": ({}, None),
    "olmo3": ({}, None),
    "nemotron_h": (MAMBA | dict(layers_block_type=["mamba", "attention", "mlp"], num_hidden_layers=3), None),
    "jamba": (dict(attn_layer_period=2, attn_layer_offset=1, num_experts=1, use_mamba_kernels=False), None),
    "deepseek_v4": (LOW_RANK | dict(n_routed_experts=4, num_experts_per_tok=2, moe_intermediate_size=16), None),
}


def save_base(kind, folder):
    """Saves a base model, whose EOS is not its template's end token. Returns the class that loads it."""
    text, vision = FAMILIES[kind]
    text = TEXT | LARGE_WEIGHTS | text
    settings = dict(text_config=text, vision_config=dict(vision), **LARGE_WEIGHTS) if vision else text
    loader = transformers.AutoModelForImageTextToText if vision else transformers.AutoModelForCausalLM
    loader.from_config(transformers.AutoConfig.for_model(kind, **settings)).save_pretrained(folder)
    if kind == "qwen3_5":
        # Its checkpoints have layers for multi-token prediction, which transformers does not load.
        tensors = {name: one.clone() for name, one in load_file(folder / "model.safetensors").items()}
        save_file(tensors | {"mtp.fc.weight": torch.ones(32, 64)}, folder / "model.safetensors")
    alphabet = sorted(pre_tokenizers.ByteLevel.alphabet())
    raw = Tokenizer(models.BPE({symbol: index for index, symbol in enumerate(alphabet)}, []))
    raw.pre_tokenizer, raw.decoder = pre_tokenizers.ByteLevel(add_prefix_space=False), decoders.ByteLevel()
    raw.add_special_tokens(["<eos>", "<start>", "<end>"])
    template = "{% for m in messages %}<start>{{ m.role[0] }}:{{ m.content }}<end>{% endfor %}"
    template += "{% if add_generation_prompt %}<start>a:{% endif %}"
    tokenizer = transformers.PreTrainedTokenizerFast(tokenizer_object=raw, eos_token="<eos>", chat_template=template)
    tokenizer.save_pretrained(folder)
    if vision:
        # The families' own processors need torchvision.
        processor = dict(processor_class="LlavaProcessor", image_processor_type="CLIPImageProcessor", crop_size=8)
        (folder / "preprocessor_config.json").write_text(json.dumps(processor))
    return loader
